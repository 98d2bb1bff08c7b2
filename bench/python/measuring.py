"""What the scripts that measure brokers share: ports, processes, brokers, rounds and a probe of latency, all on
loopback.

Importing it makes the modules of tests/clients/helpers importable. Those that need Python packages are imported
inside functions, because shards-cost.py runs without any.
"""

import collections
import contextlib
import gc
import importlib
import multiprocessing
import os
import pathlib
import select
import socket
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from multiprocessing.connection import Connection
from typing import Any, TypeVar

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/clients/helpers"))

from frames import answer

PROBES_PER_S = 500
VOTERS = 3
# Below the ephemeral ports, and above those of the tests. None is given twice.
PORTS = iter(range(30_000, 32_768))

# When a record was due, and how much later it was acknowledged.
Sample = tuple[float, float]
Entrant = TypeVar("Entrant")
Figure = TypeVar("Figure")


def free_ports(count: int = 1) -> int:
    """The first of `count` consecutive ports that are free for TCP and UDP."""
    in_a_row = 0
    for port in PORTS:
        in_a_row += 1
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                tcp.bind(("127.0.0.1", port))
                udp.bind(("127.0.0.1", port))
            except OSError:
                in_a_row = 0
        if in_a_row == count:
            return port - count + 1
    raise SystemExit(f"there are no {count} consecutive free ports")


def run(command: list[Any], failure: str, **options: Any) -> str:
    """What a command prints. If it fails, the script ends with `failure` and the command's output."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    if done.returncode != 0:
        raise SystemExit(f"{failure}{done.stdout}{done.stderr}")
    return str(done.stdout)


@contextlib.contextmanager
def running(command: list[Any], **options: Any) -> Iterator[subprocess.Popen[str]]:
    """A process, which is killed at the end."""
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def is_ready(broker: subprocess.Popen[str]) -> bool:
    """Waits for the first line of `millrace serve`."""
    return broker.stdout is not None and "ready" in broker.stdout.readline()


@contextlib.contextmanager
def one_node(memory_mib: int, settings: dict[str, Any]) -> Iterator[Any]:
    """A broker of the tests with an `admin_port`, and one core unless stated."""
    import conftest

    port = conftest.free_port()
    settings = {"memory": f"{memory_mib}MiB", "cores": 1, **settings}
    broker = conftest.Broker(settings, args=["--admin-listen", f"127.0.0.1:{port}"])
    broker.admin_port = port
    try:
        yield broker.start()
    except Exception:
        print(broker.log_text()[-3000:], flush=True)
        raise
    finally:
        broker.cleanup()


@contextlib.contextmanager
def several_nodes(settings: dict[str, Any], count: int = VOTERS, shards: int = 1, memory_mib: int = 256) -> Iterator[Any]:
    """A cluster of the tests. The voters start together, and the other nodes join one by one."""
    # mypy would take this module for the crate of that name.
    helpers: Any = importlib.import_module("cluster")

    cluster = helpers.Cluster(VOTERS, settings, shards, start=False)
    try:
        for number in range(VOTERS + 1, count + 1):
            kafka_port, cluster_port = helpers.free_ports(2)
            peers = f"{cluster.peers},{number}@127.0.0.1:{cluster_port}"
            folder = cluster.dir / str(number)
            cluster.nodes.append(
                helpers.Node(number, folder, kafka_port, cluster_port, peers, cluster.node(1).settings, shards)
            )
        for group in [cluster.nodes[:VOTERS], *([node] for node in cluster.nodes[VOTERS:])]:
            for node in group:
                node.memory = f"{memory_mib}MiB"
                node.launch()
            for node in group:
                node.wait_ready()
        yield cluster
    except Exception:
        print(cluster.logs(), flush=True)
        raise
    finally:
        # The nodes' last warnings are no part of the results.
        with contextlib.redirect_stdout(sys.stderr):
            cluster.cleanup()


def millrace(*arguments: object) -> str:
    """What a command of the build in `conftest.BINARY` prints."""
    import conftest

    words = [str(argument) for argument in arguments]
    return run([conftest.BINARY, *words], f"`millrace {' '.join(words)}` failed:\n", env=conftest.clean_environment())


def cpu_seconds(pids: list[int]) -> float:
    stats = (pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids)
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def memory_mib(pid: int, field: str = "VmHWM") -> float:
    """The largest resident memory so far, or another field of the process's status."""
    return int(pathlib.Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) / 1024


def lower_priority(pid: int) -> None:
    """For a server that would be on another machine, and take no CPU time. Threads have a priority each."""
    for thread in os.listdir(f"/proc/{pid}/task"):
        with contextlib.suppress(ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, int(thread), 19)


def take_turns(entrants: Mapping[str, Entrant], rounds: int, measure: Callable[[Entrant], Figure]) -> dict[str, list[Figure]]:
    """Each entrant's figures. They alternate, because the speed of a shared machine changes within minutes."""
    figures: dict[str, list[Figure]] = {name: [] for name in entrants}
    for _ in range(rounds):
        for name, entrant in entrants.items():
            figures[name].append(measure(entrant))
    return figures


def paced(count: int, seconds: float) -> Iterator[int]:
    """The numbers below `count`, evenly spread over `seconds`. A caller that is late gets them at once."""
    began = time.monotonic()
    for number in range(count):
        time.sleep(max(0, began + seconds * number / count - time.monotonic()))
        yield number


def p99(values: Iterable[float]) -> float:
    return statistics.quantiles(values, n=100)[-1]


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def print_summary(results: list[str]) -> None:
    print("\nmedian and range of the rounds", *results, sep="\n")


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def produce_request(topic: str, partitions: int, records: bytes, client_id: str, timeout_ms: int) -> bytes:
    """A frame with the batch `records` for each partition."""
    from kafka.protocol.producer import ProduceRequest
    from transaction_requests import build

    data = [{"name": topic, "partition_data": [{"index": index, "records": records} for index in range(partitions)]}]
    request = build(ProduceRequest, {"acks": -1, "timeout_ms": timeout_ms, "topic_data": data}, version=9)
    request.with_header(client_id=client_id)
    return bytes(request.encode(header=True, framed=True))


def check_written(response: bytes, topic: str) -> None:
    """Ends the script if the response to a `produce_request` for one partition has an error."""
    # After the header, the topic's name and the partition's index.
    (error,) = struct.unpack_from(">h", response, response.index(topic.encode()) + len(topic) + 5)
    if error != 0:
        raise SystemExit(f"a write to {topic} has failed with the error code {error}")


def send_probes(port: int, frame: bytes, parent: Connection) -> None:
    """Sends the request at a fixed rate, also while responses are missing, until `parent` says stop."""
    # Freeing a client of the parent would wait for threads that a forked process lacks, and crash.
    gc.disable()
    samples: list[Sample] = []
    unanswered: collections.deque[float] = collections.deque()
    with connect(port) as connection:
        due, is_stopped = time.monotonic(), False
        while unanswered or not is_stopped:
            if is_stopped or select.select([connection], [], [], max(0, due - time.monotonic()))[0]:
                answer(connection)
                sent = unanswered.popleft()
                samples.append((sent, time.monotonic() - sent))
            else:
                connection.sendall(frame)
                unanswered.append(due)
                due, is_stopped = due + 1 / PROBES_PER_S, parent.poll()
    parent.send(samples)


@contextlib.contextmanager
def probing(port: int, frame: bytes) -> Iterator[list[Sample]]:
    """Runs `send_probes` in another process. The list is filled at the end."""
    child, parent = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=send_probes, args=(port, frame, parent), daemon=True)
    process.start()
    parent.close()
    samples: list[Sample] = []
    yield samples
    child.send("stop")
    samples += child.recv()
    process.join()


def probed_p99_ms(port: int, frame: bytes, seconds: float) -> float:
    with probing(port, frame) as samples:
        time.sleep(seconds)
    return 1_000 * p99(latency for _, latency in samples)
