"""Asks Kafka's own classes which user a certificate or a token is (java/KafkaJudge.java)."""

import json

import kafka_tools as java
from programs import SOURCES


def users_in_kafka(folder, rows):
    """The user of each row, or None where Kafka refuses it."""
    path = folder / "rows.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    printed = java.run_alone(SOURCES / "java" / "KafkaJudge.java", path)
    return json.loads(printed.splitlines()[0])
