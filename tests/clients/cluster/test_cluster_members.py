"""Membership: nodes join and leave, return with empty or old data folders, or are refused."""

import json
import re
import shutil
import signal
import subprocess
import time

import pytest
from cluster import PARTITIONS, Load, Node, free_ports, voters
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from conftest import BINARY, clean_environment
from kafka_tools import TOOLS, needs_java, run


def test_nodes_that_do_not_belong_are_refused(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 1)
    third = cluster.node(3)

    # A second node with an id that is in use, a new folder and other ports.
    kafka_port, cluster_port = free_ports(2)
    peers = cluster.peers.replace(str(third.cluster_port), str(cluster_port))
    double = Node(3, cluster.dir / "double", kafka_port, cluster_port, peers, third.settings, 1)
    cluster.nodes.append(double)
    double.launch()
    cluster.wait("it is told so", lambda: "node.id 3 is in use" in double.log_text())
    double.kill()

    third.kill()
    cluster.wait("the others go on", lambda: 3 not in cluster.partitions("t")[0].isrs)

    # A certificate of another CA.
    other = cluster.dir / "ca"
    subprocess.run([BINARY, "cluster", "init-ca", "--dir", other], check=True, capture_output=True)
    subprocess.run([BINARY, "cluster", "issue", "--dir", other, "--node-id", "3"], check=True, capture_output=True)
    files = {"ca": "ca.pem", "cert": "node-3.pem", "key": "node-3.key"}
    third.launch(*[a for name, file in files.items() for a in ("--set", f"cluster.tls.{name}={other / file}")])
    cluster.wait("it says why it reaches nobody", lambda: "another CA than cluster.tls.ca" in third.log_text())
    cluster.wait("so do the others", lambda: "the peer trusts another CA" in cluster.node(1).log_text())
    third.kill()

    # Neither changed anything: the real node can return.
    third.launch().wait_ready()
    cluster.wait_in_sync("t")


def test_a_node_grows_to_three_and_the_first_leaves_under_load(make_cluster):
    cluster = make_cluster(count=1, settings={"default.replication.factor": 1, "min.insync.replicas": 1})
    cluster.create("t", replicas=1)
    load = Load(cluster, "t")
    for _ in range(3):
        cluster.add_node()
    # The groups' topic gets its other replicas by a reassignment, and the tool clears no throttle during one.
    cluster.wait_in_sync("__consumer_offsets")
    # Kafka's tool moves all partitions to the new nodes, at 20 MB/s at most.
    wanted = [
        {"topic": "t", "partition": p, "replicas": [2 + p % 3, 2 + (p + 1) % 3, 2 + (p + 2) % 3]} for p in range(PARTITIONS)
    ]
    plan = cluster.dir / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": wanted}))
    tool = [TOOLS + "reassign.ReassignPartitionsCommand", "--bootstrap-server", cluster.bootstrap]
    tool += ["--reassignment-json-file", str(plan)]
    assert "Successfully started" in run(*tool, "--execute", "--throttle", "20000000")
    moved = lambda p: sorted(p.replicas) == [2, 3, 4] and len(p.isrs) == 3
    cluster.wait("all are moved", lambda: all(moved(p) for p in cluster.partitions("t").values()))
    verified = run(*tool, "--verify")
    assert verified.count("is completed") == PARTITIONS and "Clearing" in verified, verified

    # Node 1 led all partitions, the quorum and __consumer_offsets.
    out = cluster.command("drain", 1)
    assert "has no replicas left" in out, out
    assert "learner" in next(line for line in cluster.command("status").splitlines() if line.split()[:1] == ["1"])
    first = cluster.node(1)
    first.signal(signal.SIGTERM)
    assert first.process.wait(30) == 0, first.log_text()
    assert "is removed from the cluster" in cluster.command("remove-node", 1)
    # If it is started again with its old folder, it says that it was removed, and ends.
    first.launch()
    assert first.process.wait(60) == 1, first.log_text()
    assert "node 1 was removed from the cluster" in first.log_text()
    load.cluster.nodes = cluster.nodes[1:]
    assert load.finish() > 1_000
    shown = cluster.command("status")
    assert "50 under-replicated" not in shown and re.search(r" 0 offline", shown), shown


def test_a_node_returns_to_a_leader_that_joined_while_it_was_down(make_cluster):
    cluster = make_cluster(count=1, settings={"default.replication.factor": 1, "min.insync.replicas": 1})
    returning = cluster.add_node()
    # The others are to agree without it.
    cluster.command("drain", 2)
    returning.kill()
    cluster.add_node()
    cluster.command("drain", 1)
    # Node 3 is the only voter, and the metadata of node 2 does not name it.
    returning.launch().wait_ready()
    assert "was removed from the cluster" not in cluster.node(3).log_text()

    # Node 1 becomes the only voter with an emptied folder, and node 2 knows it with the old one.
    returning.kill()
    first = cluster.node(1)
    first.kill()
    shutil.rmtree(first.folder)
    # By its own --peers it would found another cluster.
    first.launch()
    assert first.process.wait(20) == 1
    assert "takes this node for a member of cluster" in first.log_text()
    first.peers = cluster.node(3).peers
    first.launch().wait_ready()
    cluster.command("add-node", 1)
    cluster.command("drain", 3)
    returning.launch().wait_ready()
    assert "has since joined the cluster with another data folder" not in first.log_text()


def test_emptied_disks_come_back_as_new_members_and_old_copies_are_refused(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    load = Load(cluster, "t")
    old = cluster.dir / "old"
    for node in cluster.nodes:
        time.sleep(0.7)
        node.kill()
        if node.number == 1:
            shutil.copytree(node.folder, old)
        shutil.rmtree(node.folder)
        node.launch().wait_ready()
        cluster.wait_in_sync("t")
        # It becomes a voter again once it has caught up.
        cluster.wait(
            "all vote",
            lambda: sum(len(v) for role, v in voters(cluster).items() if role != "Observer") == 3,
        )
    assert load.finish() > 1_000

    # The old folder is intact, but does not know how the node has voted since.
    first = cluster.node(1)
    first.kill()
    shutil.move(first.folder, cluster.dir / "new")
    shutil.copytree(old, first.folder)
    first.launch()
    assert first.process.wait(30) == 1
    assert "has since joined the cluster with another data folder" in first.log_text()

    # An old copy of the current folder.
    shutil.rmtree(first.folder)
    shutil.copytree(cluster.dir / "new", first.folder)
    first.launch().wait_ready()
    cluster.wait_in_sync("t")
    first.kill()
    shutil.rmtree(first.folder)
    shutil.move(cluster.dir / "new", first.folder)
    # The first start has a number that is already used, the others have later ones. Who leads the
    # quorum by then does not know how much of its log this node has had.
    for start in range(3):
        before = len(first.log_text())
        first.launch()
        cluster.wait("it is refused", lambda: "is an old copy" in first.log_text()[before:])
        assert first.process.wait(20) == 1
        if start == 0:
            for node in cluster.nodes[1:]:
                node.kill()
                node.launch().wait_ready()
    shutil.rmtree(first.folder)
    first.launch().wait_ready()
    cluster.wait_in_sync("t")
    load.check()


def test_an_old_copy_elects_nobody(make_cluster):
    cluster = make_cluster()
    first, second, third = cluster.nodes
    old = cluster.dir / "old"
    third.kill()
    shutil.copytree(third.folder, old)
    third.launch().wait_ready()
    # So that the second one knows of this start.
    cluster.create("before", 1)
    time.sleep(1)
    second.kill()
    admin = cluster.admin()
    admin.create_topics([NewTopic("t", 1, replica_assignment=[[1, 3]], config={"min.insync.replicas": "1"})])["t"].result(30)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("t", b"x")
    assert producer.flush(30) == 0
    # Only these two know of the topic.
    first.kill()
    third.kill()
    shutil.rmtree(third.folder)
    shutil.copytree(old, third.folder)
    second.launch()
    # As a service manager would.
    for _ in range(3):
        third.launch()
        assert third.process.wait(30) == 1 and "is an old copy" in third.log_text()
    first.launch().wait_ready()
    second.wait_ready()
    reader = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "r"})
    reader.assign([TopicPartition("t", 0, 0)])
    found = reader.consume(1, 20)
    reader.close()
    assert found and found[0].value() == b"x"


@pytest.mark.parametrize(
    "arguments, told",
    [
        (["--peers", "1@127.0.0.1:1"], "--cluster-listen"),
        (["--peers", "7@127.0.0.1:1", "--cluster-listen", "127.0.0.1:1"], "add it, or set --node-id"),
        (["--peers", "nonsense", "--cluster-listen", "127.0.0.1:1"], "ID@HOST:PORT"),
        (["--peers", "0@10.1.2.3:1", "--cluster-listen", "127.0.0.1:1"], "init-ca"),
    ],
)
def test_settings_that_cannot_be_are_refused_with_what_to_do(tmp_path, arguments, told):
    done = subprocess.run(
        [BINARY, "serve", "--data-dir", tmp_path / "data", "--kafka-listen", "127.0.0.1:0", *arguments],
        capture_output=True,
        text=True,
        timeout=30,
        env=clean_environment(),
    )
    assert done.returncode == 1 and told in done.stderr, done.stderr


@needs_java
def test_kafkas_tools_describe_the_quorum_and_elect_leaders(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 3)
    server = ["--bootstrap-server", cluster.bootstrap]
    status = run(TOOLS + "MetadataQuorumCommand", *server, "describe", "--status")
    assert re.search(r"LeaderId:\s+[123]\b", status), status
    assert all(f'"id": {n}' in status for n in (1, 2, 3)), status

    first = cluster.node(1)
    first.signal(signal.SIGTERM)
    assert first.process.wait(30) == 0
    cluster.wait("others lead", lambda: all(p.leader != 1 for p in cluster.partitions("t").values()))
    first.launch().wait_ready()
    cluster.wait_in_sync("t")
    assert all(p.leader != 1 for p in cluster.partitions("t").values()), "nobody asked it to lead again"
    elect = ["--election-type", "preferred", "--all-topic-partitions"]
    said = run(TOOLS + "LeaderElectionCommand", *server, *elect)
    assert "Successfully completed leader election (PREFERRED)" in said, said
    cluster.wait(
        "preferred leaders lead", lambda: all(p.leader == p.replicas[0] for p in cluster.partitions("t").values())
    )
    unclean = ["--election-type", "unclean", "--topic", "t", "--partition", "0"]
    said = run(TOOLS + "LeaderElectionCommand", *server, *unclean, check=False)
    assert "Valid replica already elected" in said, said

    # The only replica loses its disk: the partition stays offline until an unclean election is
    # requested.
    cluster.create("lone", 1, replicas=1)
    only = cluster.node(cluster.partitions("lone")[0].leader)
    only.kill()
    shutil.move(only.folder, cluster.dir / "unmounted")
    before = len(only.log_text())
    only.launch()
    refused = "the only in-sync replica of 1 partitions"
    cluster.wait("it asks whether the disk is lost", lambda: refused in only.log_text()[before:])
    cluster.command("replace-node", only.number)
    only.wait_ready()
    cluster.wait_in_sync("t")
    assert cluster.partitions("lone")[0].leader == -1
    unclean[unclean.index("t")] = "lone"
    run(TOOLS + "LeaderElectionCommand", *server, *unclean)
    cluster.wait("it leads", lambda: cluster.partitions("lone")[0].leader == only.number)
