import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;

import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs the main methods of Kafka's tools in one JVM, one after the other: a tool needs more time to
 * start than to work.
 *
 * <p>A request is a line of words in base64: standard input, the class, its arguments. The answer is
 * a line with the exit code and the number of bytes that the tool has printed, then those.
 *
 * <p>The argument names the jars of the tools themselves. Their classes are loaded for each tool anew,
 * because some keep counts in static fields.
 */
final class Tools {
    private static final class Exited extends Error {
        Exited() {
            super("the tool exits", null, false, false);
        }
    }

    private static final class Fresh extends URLClassLoader {
        Fresh(URL[] jars) {
            super(jars, Tools.class.getClassLoader());
        }

        @Override
        protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
            synchronized (getClassLoadingLock(name)) {
                Class<?> loaded = findLoadedClass(name);
                if (loaded != null) {
                    return loaded;
                }
                try {
                    return findClass(name);
                } catch (ClassNotFoundException error) {
                    return super.loadClass(name, resolve);
                }
            }
        }
    }

    private static ByteArrayOutputStream printed = new ByteArrayOutputStream();
    private static InputStream input = InputStream.nullInputStream();
    private static Integer code;
    private static final List<Runnable> hooks = new ArrayList<>();

    private static void exit(int status) {
        if (code == null) {
            code = status;
        }
        throw new Exited();
    }

    private static void run(URL[] jars, String main, String[] arguments) throws Exception {
        try (Fresh loader = new Fresh(jars)) {
            Thread.currentThread().setContextClassLoader(loader);
            var method = loader.loadClass(main).getDeclaredMethod("main", String[].class);
            method.setAccessible(true);
            try {
                method.invoke(null, (Object) arguments);
            } catch (InvocationTargetException error) {
                if (code == null) {
                    code = 1;
                    error.getCause().printStackTrace();
                }
            }
            for (Runnable hook : hooks) {
                hook.run();
            }
        }
    }

    public static void main(String[] jarNames) throws Exception {
        URL[] jars = new URL[jarNames.length];
        for (int i = 0; i < jars.length; i++) {
            jars[i] = Path.of(jarNames[i]).toUri().toURL();
        }
        Exit.setExitProcedure((status, message) -> exit(status));
        Exit.setHaltProcedure((status, message) -> exit(status));
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        var requests = new BufferedReader(new InputStreamReader(System.in));
        PrintStream answers = System.out;
        // Some classes take the streams when they are loaded, and are not loaded again.
        PrintStream output = new PrintStream(new OutputStream() {
            @Override
            public void write(int b) {
                printed.write(b);
            }

            @Override
            public void write(byte[] bytes, int from, int length) {
                printed.write(bytes, from, length);
            }
        }, true);
        System.setOut(output);
        System.setErr(output);
        System.setIn(new InputStream() {
            @Override
            public int read() throws java.io.IOException {
                return input.read();
            }

            @Override
            public int read(byte[] bytes, int from, int length) throws java.io.IOException {
                return input.read(bytes, from, length);
            }
        });
        for (String line; (line = requests.readLine()) != null; ) {
            byte[][] words = Arrays.stream(line.split(" ", -1)).map(Base64.getDecoder()::decode).toArray(byte[][]::new);
            printed = new ByteArrayOutputStream();
            input = new ByteArrayInputStream(words[0]);
            code = null;
            hooks.clear();
            String[] arguments = Arrays.stream(words).skip(2).map(String::new).toArray(String[]::new);
            run(jars, new String(words[1]), arguments);
            // Threads that the tool has left may still print.
            byte[] all = printed.toByteArray();
            answers.println((code == null ? 0 : code) + " " + all.length);
            answers.write(all, 0, all.length);
            answers.flush();
        }
    }
}
