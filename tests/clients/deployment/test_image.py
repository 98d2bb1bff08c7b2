"""The image in real containers: by hand, from a compose file, and from Testcontainers."""

import subprocess

import pytest
from conftest import BINARY, ROOT, clean_environment
from containers import IMAGE, NETWORK, TOOLS
from kafka_images import APACHE, BITNAMI, CONFLUENT, prefixed, voter
from timing import wait

pytestmark = pytest.mark.containers
MODULES = ROOT / "tests/clients/programs/testcontainers-modules"
INSTALLED = f"{TOOLS}/testcontainers-modules"
PYTHON = [f"{INSTALLED}/python/bin/python", MODULES / "start.py"]
JAVA = ["java", "-cp", f"{INSTALLED}/*", MODULES / "Start.java"]


def millrace(*arguments, **options):
    return subprocess.check_output([BINARY, *arguments], env=clean_environment(), text=True, timeout=60, **options)


def launch(podman, name, variables, *options):
    environment = [f"--env={variable}={value}" for variable, value in prefixed(variables).items()]
    podman("run", "--detach", "--name", name, "--hostname", name, "--network", NETWORK, *environment, *options, IMAGE)


def wait_ready(podman, name):
    wait(f"{name} is ready", lambda: "millrace: ready" in podman.logs(name), 60)


@pytest.fixture(scope="module")
def docker_environment(podman_of_module):
    """For programs that use Docker's API."""
    socket = podman_of_module.folder / "api.sock"
    service = subprocess.Popen(podman_of_module.command("system", "service", "--time=0", f"unix://{socket}"))
    wait("the service listens", socket.exists)
    yield clean_environment() | {
        "DOCKER_HOST": f"unix://{socket}",
        "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
        "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
        # Both would pull an image.
        "TESTCONTAINERS_RYUK_DISABLED": "true",
        "TESTCONTAINERS_CHECKS_DISABLE": "true",
    }
    service.terminate()
    service.wait(30)


@pytest.mark.parametrize(("variables", "volume", "user"), [
    ({}, "/var/lib/millrace", "10001"),
    ({}, "/var/lib/millrace", "1000650000:0"),
    (APACHE | {"LOG_DIRS": "/tmp/kraft-combined-logs"}, "/tmp/kraft-combined-logs", "1000:1000"),
    (CONFLUENT | {"ZOOKEEPER_CONNECT": ""}, "/var/lib/kafka/data", "1000:1000"),
    (BITNAMI, "/bitnami", "1001"),
], ids=["own", "any-uid", "apache", "confluent", "bitnami"])
def test_the_next_container_has_the_records_of_the_volume(podman, variables, volume, user):
    for expected in ("a\n", "a\na\n"):
        launch(podman, "broker", variables, "--publish=127.0.0.1:9092:9092", f"--volume=data:{volume}", f"--user={user}",
               "--read-only", "--read-only-tmpfs=false", "--cap-drop=all")
        wait_ready(podman, "broker")
        if expected == "a\n":
            millrace("topic", "create", "t")
        millrace("produce", "t", input="a\n")
        assert millrace("consume", "t") == expected
        podman("rm", "--force", "--time=0", "--volumes", "broker")


def test_commands_run_and_a_folder_of_another_user_is_explained(podman, disk_path):
    assert podman("run", "--rm", IMAGE, "--version") == podman("run", "--rm", IMAGE, "sh", "-c", "millrace --version")
    disk_path.chmod(0o755)
    refused = podman.attempt("run", "--rm", f"--volume={disk_path}:/var/lib/kafka/data", IMAGE)
    assert refused.returncode == 1 and "uid 10001, and /var/lib/kafka/data has owner 0 and mode 755" in refused.stderr
    assert not list(disk_path.iterdir())


def test_health_checks_and_init_containers_find_kafkas_tools(podman):
    # As in files for Confluent's image, which edit its scripts first.
    edits = "sed -i /ZOOKEEPER/d configure ensure && echo 'kafka-storage format' >>ensure && ./configure"
    podman("run", "--detach", "--name=kafka", "--hostname=kafka", "--network", NETWORK, "--user=1000",
           "--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092", IMAGE,
           "bash", "-c", f"(cd /etc/confluent/docker && {edits}) && exec /entrypoint.sh /run.sh")
    beside = ["run", "--rm", "--interactive", "--network", NETWORK, IMAGE]
    server = "--bootstrap-server=kafka:9092"
    podman(*beside, "cub", "kafka-ready", "-b", "kafka:9092", "1", "60")
    assert podman(*beside, "kafka-topics.sh", "--create", "--topic=t", server) == "Created topic t."
    podman(*beside, "bash", "-c", f"kafka-console-producer {server} -topic t", stdin="a\n")
    assert podman(*beside, "kafka-console-consumer", server, "--topic=t", "--from-beginning", "--max-messages=1") == "a"
    for folder in ("", "/usr/bin/", "/opt/kafka/bin/", "/opt/bitnami/kafka/bin/", "/kafka/bin/"):
        assert podman("exec", "kafka", f"{folder}kafka-topics.sh", "--list", "--bootstrap-server=localhost:9092") == "t"
    assert [podman.attempt("exec", "kafka", "nc", "-z", "localhost", port).returncode for port in (9092, 9091)] == [0, 1]


def test_three_containers_form_a_cluster(podman):
    names = [f"kafka-{number}" for number in (1, 2, 3)]
    for number, name in enumerate(names, 1):
        variables = voter(number, ":9092", [f"{other}:9093" for other in names])
        launch(podman, name, variables | ({"LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093"} if number > 1 else {}))
    for name in names:
        wait_ready(podman, name)
    podman("exec", "kafka-1", "sh", "-ec", "millrace topic create t && echo a | millrace produce t && millrace cluster status --strict")
    podman("kill", "kafka-1")
    assert podman("exec", "kafka-2", "millrace", "consume", "t") == "a"


def test_the_compose_file_creates_its_topic_once_the_broker_is_healthy(podman, docker_environment):
    compose = [f"{TOOLS}/docker-compose/bin/docker-compose", "--project-name=shop", "--file", ROOT / "scripts/container/compose.yaml"]
    for _ in range(2):
        up = subprocess.Popen([*compose, "up", "--detach", "--pull=never"], env=docker_environment)
        # Without systemd, Podman has no timer for health checks.
        wait("it is healthy", lambda: podman.attempt("healthcheck", "run", "shop-kafka-1").returncode == 0, 60)
        assert up.wait(60) == 0 and podman("wait", "shop-topics-1") == "0"
        assert "orders" in millrace("topic", "list")
        subprocess.run([*compose, "down"], env=docker_environment, check=True)


@pytest.mark.parametrize("start", [
    [*PYTHON, "zookeeper"], [*PYTHON, "kraft"], [f"{INSTALLED}/start-go"], [*JAVA, "apache/kafka"], [*JAVA, "confluentinc/cp-kafka"],
], ids=["python", "python-kraft", "go", "java", "java-confluent"])
def test_testcontainers_starts_it(podman, docker_environment, start):
    # Python's module takes the tag for Confluent's version.
    tagged = IMAGE.replace("latest", "7.0.0")
    podman("tag", IMAGE, tagged)
    with subprocess.Popen([*start, tagged], env=docker_environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as module:
        bootstrap = "--bootstrap=" + module.stdout.readline().strip()
        millrace("topic", "create", "t", bootstrap)
        millrace("produce", "t", bootstrap, input="a\n")
        assert millrace("consume", "t", "--group=g", bootstrap) == "a\n"
    assert module.returncode == 0
