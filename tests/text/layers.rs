//! The layers of the broker: each module of `src/broker/` may use only the layers before its own.
//! And in every crate, no cycle of imports crosses a folder.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs,
    path::{Path, PathBuf},
};

const BROKER: &str = "src/broker";

/// Modules that every layer may use; they use only each other.
const BASE: &[&str] = &[
    "commands",
    "data_dir",
    "error",
    "hangups",
    "host",
    "log_rate_limiter",
    "log_targets",
    "logging",
    "router",
    "store",
];

/// The layers, from the lowest to the highest. Modules that are not named here, such as `server`,
/// may use all.
const LAYERS: &[&str] = &[
    "shard",
    "reads",
    "replication",
    "partitions",
    "compaction",
    "peers",
    "share",
    "coordinator",
    "node",
    "registry_topic",
    "scrubber",
    "tiering",
    "mirror",
    "kafka",
];

/// What would take a layer out of virtual time, or off the simulated machine.
const AMBIENT: &[&str] = &[
    "Instant::now",
    "SystemTime::now",
    "millrace_runtime::s",
    "millrace_runtime::yield_now",
    "std::fs",
    " fs::",
    "thread::",
];

/// Files of the layers that may use those, because the simulation does not run them. A folder ends with `/`.
const LINUX_ONLY: &[&str] = &[
    "kafka/auth/audit.rs",
    "kafka/auth/provider_keys.rs",
    "kafka/auth/token_keys.rs",
    "kafka/connection/local.rs",
    "kafka/limits/long_responses.rs",
    "kafka/listen.rs",
    "kafka/local_sockets.rs",
    "kafka/service/local.rs",
    "node/liveness.rs",
    "peers/",
];

/// Folders of sources in which cycles are looked for.
const SOURCES: &[&str] = &["src", "engine", "net", "cluster", "bench"];

/// A module or an item, by the names that lead to it from the root of its crate.
type Names<'a> = Vec<&'a str>;

/// The store and the reads from it are in `tiering/`, but are layers of their own, below the rest of it.
fn unnested(mut path: Names<'_>) -> Names<'_> {
    if let ["tiering", "store" | "reads", ..] = path[..] {
        path.remove(0);
    }
    path
}

/// Layer of a module: 0 for the base.
fn layer(module: &str) -> usize {
    if BASE.contains(&module) {
        return 0;
    }
    let found = LAYERS.iter().position(|layer| *layer == module);
    1 + found.unwrap_or(LAYERS.len())
}

fn repository() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("the package is tests/text")
}

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder of the sources") {
        let path = entry.expect("an entry of it").path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
}

/// The module of a file, whose path is relative to the folder of its crate's root.
fn module_of(file: &str) -> Names<'_> {
    let names = file.trim_end_matches(".rs").split('/');
    names.filter(|name| !["mod", "lib"].contains(name)).collect()
}

/// Words, `::` and other signs. Lines of comments are left out: documentation may name any module.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    for mut rest in code.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        while let Some(first) = rest.chars().next() {
            let length = match rest.find(|c: char| !c.is_alphanumeric() && c != '_') {
                Some(0) if rest.starts_with("::") => 2,
                Some(0) => first.len_utf8(),
                word => word.unwrap_or(rest.len()),
            };
            tokens.push(&rest[..length]);
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// Reads the path or the tree of paths at the start of `rest`, and adds each to `found`.
fn read_tree<'a>(rest: &mut &[&'a str], mut path: Names<'a>, found: &mut Vec<Names<'a>>) {
    while let Some(&token) = rest.split_off_first() {
        match token {
            "{" => {
                while rest.first().is_some_and(|token| *token != "}") {
                    read_tree(rest, path.clone(), found);
                    if rest.first() == Some(&"as") {
                        *rest = &rest[2..];
                    }
                    *rest = rest.strip_prefix(&[","]).unwrap_or(rest);
                }
                rest.split_off_first();
                return;
            }
            "crate" => path.clear(),
            "super" => _ = path.pop(),
            "self" => {}
            name => path.push(name),
        }
        match rest.strip_prefix(&["::"]) {
            Some(further) => *rest = further,
            None => break,
        }
    }
    found.push(unnested(path));
}

/// Everything of its own crate that the code of a module names by a path.
fn paths<'a>(module: &[&'a str], code: &'a str) -> Vec<Names<'a>> {
    let tokens = tokens(code);
    let declarations = tokens.windows(3).filter(|three| three[0] == "mod" && three[2] == ";");
    let starts: Vec<&str> = declarations
        .map(|three| three[1])
        .chain(["crate", "super", "self"])
        .collect();
    let (mut rest, mut found) = (&tokens[..], Vec::new());
    // For each open brace, the inline module that it begins.
    let mut open: Vec<Option<&str>> = Vec::new();
    while !rest.is_empty() {
        match *rest {
            // Neither the middle of another path nor a visibility is an import.
            ["::", _, "::", ..] => rest = &rest[1..],
            ["(", "in", ..] => rest = &rest[2..],
            [first, "::", ..] if starts.contains(&first) => {
                let here = module.iter().chain(open.iter().flatten()).copied().collect();
                read_tree(&mut rest, here, &mut found);
                continue;
            }
            ["mod", name, "{", ..] => {
                open.push(Some(name));
                rest = &rest[2..];
            }
            ["{", ..] => open.push(None),
            ["}", ..] => _ = open.pop(),
            _ => {}
        }
        rest = &rest[1..];
    }
    found
}

fn without_tests(code: &str) -> &str {
    code.split_once("#[cfg(test)]\nmod tests {")
        .map_or(code, |(before, _)| before)
}

/// Modules that `file` uses and may not.
fn upward(file: &str, code: &str) -> Vec<String> {
    let module = module_of(file);
    let used = paths(&module, code);
    let used: BTreeSet<&str> = used.iter().filter_map(|path| path.first().copied()).collect();
    let own = unnested(module).first().copied().unwrap_or("");
    let may_use = |module: &str| {
        let (own, module) = (layer(own), layer(module));
        module < own || own == 0 && module == 0 || own > LAYERS.len()
    };
    used.into_iter()
        .filter(|module| *module != own && !may_use(module))
        .map(|module| format!("{BROKER}/{file} uses {module}"))
        .collect()
}

/// Each file of the crate whose root is in this folder: its path from there, and its code.
fn read_crate(root: &Path) -> Vec<(String, String)> {
    let mut files = Vec::new();
    sources(root, &mut files);
    let is_other_crate = |folder: &Path| folder.join("Cargo.toml").exists();
    files.retain(|file| {
        !file
            .ancestors()
            .take_while(|folder| *folder != root)
            .any(is_other_crate)
    });
    let read = |path: &PathBuf| {
        let file = path.strip_prefix(root).expect("it is in there");
        let code = fs::read_to_string(path).expect("a readable source");
        (file.to_str().expect("an ASCII name").to_owned(), code)
    };
    files.iter().map(read).collect()
}

/// The module that defines what a path names. `used` has the paths in each module, by which
/// re-exports are followed.
fn home<'a>(used: &BTreeMap<Names<'a>, Vec<Names<'a>>>, path: &[&'a str]) -> Names<'a> {
    let known = (1..=path.len()).rfind(|length| used.contains_key(&path[..*length]));
    let (module, item) = path.split_at(known.unwrap_or(0));
    let mut named_there = used.get(module).into_iter().flatten();
    let is_source = |other: &&Names| !item.is_empty() && other.last() == item.first() && !path.starts_with(other);
    match named_there.find(is_source) {
        Some(source) => home(used, &[source, &item[1..]].concat()),
        None => module.to_vec(),
    }
}

/// Cycles among the entries of a folder that include a subfolder, each as the imports that form it.
/// A subfolder counts as a whole, so two folders may not use each other even through different
/// files. Unit tests and the re-exports of `lib.rs` do not count.
fn cycles(files: &[(impl AsRef<str>, impl AsRef<str>)]) -> Vec<String> {
    let mut used = BTreeMap::new();
    for (file, code) in files {
        let module = module_of(file.as_ref());
        if !module.contains(&"tests") {
            used.insert(unnested(module.clone()), paths(&module, without_tests(code.as_ref())));
        }
    }
    // From an entry to its neighbours, each with one import as an example. The entry of a folder's
    // own module is the path of the folder and "mod".
    let mut edges: BTreeMap<Names, BTreeMap<Names, String>> = BTreeMap::new();
    for (from, paths) in used.iter().filter(|(module, _)| !module.is_empty()) {
        for to in paths.iter().map(|path| home(&used, path)).filter(|to| to != from) {
            let depth = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
            let [source, target] = [from, &to].map(|module| [module, &["mod"][..]].concat()[..=depth].to_vec());
            let example = format!("{} uses {}", from.join("::"), to.join("::"));
            edges.entry(source).or_default().insert(target, example);
        }
    }
    let is_folder = |entry: &&Names| used.keys().any(|m| m.len() > entry.len() && m.starts_with(entry));
    let way_back = |folder: &Names| {
        let mut seen = BTreeSet::new();
        let mut ways = VecDeque::from([(folder, Vec::new())]);
        while let Some((at, way)) = ways.pop_front() {
            for (next, example) in edges.get(at).into_iter().flatten() {
                let way = [&way[..], &[example.as_str()]].concat();
                if next == folder {
                    return Some(way.join(", "));
                }
                if seen.insert(next) {
                    ways.push_back((next, way));
                }
            }
        }
        None
    };
    edges.keys().filter(is_folder).filter_map(way_back).collect()
}

#[test]
fn no_cycle_of_imports_crosses_a_folder() {
    let root = repository();
    let mut files = Vec::new();
    for folder in SOURCES {
        sources(&root.join(folder), &mut files);
    }
    let is_root = |file: &&PathBuf| file.ends_with("lib.rs") || file.ends_with("src/main.rs");
    let crates: BTreeSet<&Path> = files.iter().filter(is_root).filter_map(|file| file.parent()).collect();
    assert!(crates.len() >= SOURCES.len(), "the crates are in {}", root.display());
    let mut wrong = Vec::new();
    for folder in crates {
        let found = cycles(&read_crate(folder));
        wrong.extend(found.iter().map(|cycle| format!("{}: {cycle}", folder.display())));
    }
    assert!(
        wrong.is_empty(),
        "move what both sides need below them:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn cycles_are_found_however_they_are_written() {
    let found = |low: &str, beside: &str| {
        let files = [
            ("lib.rs", "mod a;\npub use a::high::High;"),
            ("a/mod.rs", "mod high;\nmod low;\nuse high::High;\npub struct Own;"),
            ("a/high.rs", "use super::low::{self as l, one::One};"),
            ("a/low/mod.rs", "mod one;\nmod two;"),
            ("a/low/one.rs", "use super::two::Two;"),
            ("a/low/two.rs", low),
            ("b.rs", beside),
        ];
        cycles(&files)
    };
    assert_eq!(
        found("use crate::a::{high::High};", ""),
        ["a::low::two uses a::high, a::high uses a::low::one"]
    );
    for (low, beside, count) in [
        ("use super::one::One;", "use crate::High;", 0),
        ("//! See [`High`](crate::High).", "", 0),
        ("#[cfg(test)]\nmod tests { use crate::High; }", "", 0),
        ("use crate::b;", "", 0),
        ("pub(in crate::a) mod inner { use super::super::one::One; }", "", 0),
        ("use crate::b;", "use crate::High;", 1),
        ("use crate::High;", "", 1),
        ("fn f(_: super::super::high::High) {}", "", 1),
        ("use crate::{\n    a::Own,\n};", "", 1),
    ] {
        assert_eq!(found(low, beside).len(), count, "{low} {beside}");
    }
}

#[test]
fn no_layer_uses_one_above_it() {
    let root = repository().join(BROKER);
    let files = read_crate(&root);
    assert!(files.len() > 50, "the sources are in {}", root.display());
    let wrong: Vec<String> = files.iter().flat_map(|(file, code)| upward(file, code)).collect();
    assert!(
        wrong.is_empty(),
        "the layers are {LAYERS:?}, and each may use only those before it:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn the_layers_take_time_tasks_and_files_from_their_host() {
    let files = read_crate(&repository().join(BROKER));
    let is_simulated = |file: &str| {
        let is_in_layer = unnested(module_of(file))
            .first()
            .is_some_and(|module| LAYERS.contains(module));
        is_in_layer && !LINUX_ONLY.iter().any(|path| file.starts_with(path))
    };
    let mut wrong = Vec::new();
    for (file, code) in files.iter().filter(|(file, _)| is_simulated(file)) {
        let lines = without_tests(code)
            .lines()
            .filter(|line| !line.contains("// Linux only: "));
        let ambient = lines.filter(|line| AMBIENT.iter().any(|call| line.contains(call)));
        wrong.extend(ambient.map(|line| format!("{BROKER}/{file}: {}", line.trim())));
    }
    assert!(wrong.is_empty(), "ask the `Host` instead:\n{}", wrong.join("\n"));
}

#[test]
fn upward_uses_are_found_however_they_are_written() {
    let found = |file: &str, code: &str| upward(file, code).len();
    assert_eq!(
        found(
            "peers/dial.rs",
            "use crate::{error, replication::{Slot, kafka}, shard};"
        ),
        0
    );
    assert_eq!(
        found(
            "peers/dial.rs",
            "//! See [`kafka`](crate::kafka).\nuse crate::peers::ports;"
        ),
        0
    );
    assert_eq!(
        found("peers/dial.rs", "use crate::{\n    error,\n    kafka::errors,\n};"),
        1
    );
    assert_eq!(found("peers/dial.rs", "fn f(n: &crate::coordinator::node::Node) {}"), 1);
    assert_eq!(found("router.rs", "use crate::shard::view::View;"), 1);
    assert_eq!(found("server/mod.rs", "use crate::{kafka, shard};"), 0);
    assert_eq!(found("kafka/listen.rs", "use crate::server;"), 1);
    assert_eq!(found("router.rs", "use super::shard;"), 1);
}
