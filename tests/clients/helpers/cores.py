"""The cores of a node, and moves of partitions between them."""

from kafka import KafkaAdminClient
from kafka.structs import TopicPartitionReplica

CORES = 2


class Cores:
    """The cores of one node, as log directories."""

    def __init__(self, cluster, node):
        self.cluster, self.number = cluster, node.number
        self.admin = KafkaAdminClient(bootstrap_servers=f"127.0.0.1:{node.port}")
        cluster.clients.append(self.admin)

    def dirs(self, topic):
        [mine] = [d for d in self.admin.describe_log_dirs([topic]) if d["broker"] == self.number]
        return mine["log_dirs"]

    def placed(self, topic):
        """Two maps from partition to core: where it is, and where it is moving."""
        now, coming = {}, {}
        for core, folder in enumerate(self.dirs(topic)):
            assert folder["log_dir"].endswith(f"#core-{core}"), folder
            for found in folder["topics"]:
                for partition in found["partitions"] if found["name"] == topic else ():
                    (coming if partition["is_future_key"] else now)[partition["partition_index"]] = core
        return now, coming

    def move(self, topic, targets):
        """Requests moves and returns the answer for each partition."""
        names = [folder["log_dir"] for folder in self.dirs(topic)]
        wanted = {TopicPartitionReplica(topic, p, self.number): names[core] for p, core in targets.items()}
        answers = self.admin.alter_replica_log_dirs(wanted)
        return {key.partition: answer.errno for key, answer in answers.items()}

    def move_and_wait(self, topic, targets):
        assert set(self.move(topic, targets).values()) == {0}

        def made():
            now, coming = self.placed(topic)
            return not coming and all(now[p] == core for p, core in targets.items())

        self.cluster.wait(f"{targets} on node {self.number}", made)


def alone(make_cluster, **settings):
    settings = {"default.replication.factor": 1, "min.insync.replicas": 1, **settings}
    return make_cluster(count=1, cores=CORES, settings=settings)
