"""The variables that people give the Kafka images of Apache, Confluent and Bitnami, without their prefix."""

APACHE = {
    "NODE_ID": "1",
    "PROCESS_ROLES": "broker,controller",
    "LISTENERS": "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
    "ADVERTISED_LISTENERS": "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
    "LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "CONTROLLER_QUORUM_VOTERS": "1@broker:29093",
    "INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR": "1",
    "GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "HEAP_OPTS": "-Xmx1G",
}
CONFLUENT = {
    "BROKER_ID": "1",
    "ZOOKEEPER_CONNECT": "zookeeper:2181",
    "ADVERTISED_LISTENERS": "PLAINTEXT://broker:19092,PLAINTEXT_HOST://localhost:9092",
    "LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR": "1",
    "JMX_PORT": "9101",
    "LOG4J_LOGGERS": "kafka.controller=INFO",
}
BITNAMI = {
    "CFG_NODE_ID": "0",
    "CFG_PROCESS_ROLES": "controller,broker",
    "CFG_CONTROLLER_QUORUM_VOTERS": "0@kafka:29093",
    "CFG_LISTENERS": "PLAINTEXT://:19092,CONTROLLER://:29093,EXTERNAL://:9092",
    "CFG_ADVERTISED_LISTENERS": "PLAINTEXT://:19092,EXTERNAL://localhost:9092",
    "CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "ENABLE_KRAFT": "yes",
}
# What Kubernetes injects for the services `kafka` and `kafka-tls`.
SERVICE = {
    "PORT": "tcp://10.0.0.1:9092",
    "PORT_9092_TCP_ADDR": "10.0.0.1",
    "SERVICE_HOST": "10.0.0.1",
    "SERVICE_PORT_SASL": "9092",
    "TLS_SERVICE_HOST": "10.0.0.2",
}


def prefixed(variables):
    return {name if name.startswith("MILLRACE_") else f"KAFKA_{name}": str(value) for name, value in variables.items()}


def voter(number, address, controllers):
    """One of several nodes. `controllers` are the addresses of all, from node 1 on."""
    return {
        "NODE_ID": number,
        "PROCESS_ROLES": "broker,controller",
        "LISTENERS": f"PLAINTEXT://{address},CONTROLLER://{controllers[number - 1]}",
        "CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "CONTROLLER_QUORUM_VOTERS": ",".join(f"{n}@{controller}" for n, controller in enumerate(controllers, 1)),
    }
