# One broker for development, at localhost:9092 for the host and at kafka:19092 for other services.
services:
  kafka:
    image: millrace
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,SERVICES://kafka:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,SERVICES:PLAINTEXT
    healthcheck:
      test: [CMD, millrace, topic, list]
      interval: 2s
      start_period: 60s
  topics:
    image: millrace
    environment: {MILLRACE_BOOTSTRAP: "kafka:19092"}
    command: topic create orders --partitions 3 --if-not-exists
    depends_on:
      kafka: {condition: service_healthy}
volumes:
  data:
