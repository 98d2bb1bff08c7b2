"""Who can log in when the image is given JAAS settings, a JAAS file or Bitnami's variables."""

import re
import subprocess

import pytest
from image_root import image_fixture, millrace  # noqa: F401

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
TWO_LISTENERS = {
    "ADVERTISED_LISTENERS": "OUTER://localhost:9092,INNER://localhost:9093",
    "LISTENER_SECURITY_PROTOCOL_MAP": "OUTER:SASL_PLAINTEXT,INNER:SASL_PLAINTEXT",
    "INTER_BROKER_LISTENER_NAME": "INNER",
    "CONNECTION_FAILED_AUTHENTICATION_DELAY_MS": 0,
}
JAAS_FILE = {"OPTS": "-Xmx1G -Djava.security.auth.login.config=/etc/kafka/jaas.conf"}
STORED_USER = {"MILLRACE_BOOTSTRAP_USER": "app:p", "MILLRACE_SASL_PLAIN_WITHOUT_TLS": "true"}
NO_USERS = {"LISTENER_NAME_OUTER_PLAIN_SASL_JAAS_CONFIG": f"{PLAIN};"}


def login(image, user, password, mechanism="PLAIN", port=9092, more="security.protocol=SASL_PLAINTEXT"):
    text = f"{more}\nsasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password={password}\n"
    return "--command-config", image.write("client.properties", text), f"--bootstrap=localhost:{port}"


def admits(image, *given, **options):
    millrace("topic", "list", *login(image, *given, **options))


def refuses(image, *given, **options):
    millrace("topic", "list", *login(image, *given, **options), code=1)


def test_the_users_of_a_setting_belong_to_its_listener_and_leave_with_it(image):
    setting = "LISTENER_NAME_OUTER_PLAIN_SASL_JAAS_CONFIG"
    image.start(TWO_LISTENERS | {setting: f'{PLAIN} username="own" password="hidden" user_ann="hidden" user_bo="b";'})
    millrace("topic", "create", "t", *login(image, "ann", "hidden"))
    millrace("produce", "t", *login(image, "bo", "b"), input="kept\n")
    refuses(image, "ann", "b")
    refuses(image, "own", "hidden")
    refuses(image, "ann", "hidden", port=9093)
    refuses(image, "ann", "hidden", "SCRAM-SHA-256")
    log = image.stop()
    assert "hidden" not in log and "nobody can log in" not in log
    image.start(TWO_LISTENERS | {setting: f'{PLAIN} user_ann="new";'})
    assert millrace("consume", "t", *login(image, "ann", "new")) == "kept\n"
    refuses(image, "ann", "hidden")
    refuses(image, "bo", "b")


@pytest.mark.parametrize("end", [" \\\n  ", " \\\r\n  ", " \\ ", "\n  "], ids=["continued", "crlf", "folded", "no-backslash"])
def test_a_setting_may_have_several_lines(image, end):
    jaas = end.join([PLAIN, 'user_ann="a"\nuser_bo="b"', 'user_cy="c";\n'])
    image.start(TWO_LISTENERS | {"LISTENER_NAME_OUTER_PLAIN_SASL_JAAS_CONFIG": jaas})
    for user in ("ann", "bo", "cy"):
        admits(image, user, user[0])
    assert "backslash" not in image.stop()


def test_only_kafkas_variables_have_the_escapes_of_properties(image):
    image.start(TWO_LISTENERS | {
        "LISTENER_NAME_OUTER_PLAIN_SASL_JAAS_CONFIG": PLAIN + r' user_ann=\"hid\\\\den\" user_bo="\u0062";',
        "MILLRACE_LISTENER_NAME_INNER_PLAIN_SASL_JAAS_CONFIG": PLAIN + r' user_ann="hid\\den";',
    })
    # JAAS has escapes of its own, and the client's file has those of properties. The password has one backslash.
    for port in (9092, 9093):
        admits(image, "ann", r"hid\\den", port=port)
    admits(image, "bo", "b")
    log = image.stop()
    assert re.findall(r"WARN .* (\w+): as in Kafka's images, a backslash", log) == ["KAFKA_LISTENER_NAME_OUTER_PLAIN_SASL_JAAS_CONFIG"]
    assert "hid\\" not in log


def test_a_file_gives_each_listener_its_section_and_acls_see_the_names(image):
    image.write("etc/kafka/jaas.conf", "\ufeff" + "\r\n".join([
        f'KafkaServer {{ {PLAIN} user_ann="a" user_bo="b" /* user_old="o" */;', f'{SCRAM} user_cy="c"; }};',
        f'inner.KafkaServer {{ {PLAIN} user_node="n"; }};',
        f'KafkaClient {{ {PLAIN} user_client="c"; }};',
        'Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="z"; };',
    ]))
    image.start(TWO_LISTENERS | JAAS_FILE | {"AUTHORIZER_CLASS_NAME": "kafka.security.auth.SimpleAclAuthorizer", "SUPER_USERS": "User:ann"})
    millrace("topic", "create", "t", *login(image, "bo", "b"), code=1)
    millrace("topic", "create", "t", *login(image, "ann", "a"))
    admits(image, "bo", "b")
    admits(image, "node", "n", port=9093)
    refuses(image, "ann", "a", port=9093)
    for user in ("node", "old", "cy", "client"):
        refuses(image, user, user[0])


@pytest.mark.parametrize("place", [JAAS_FILE, {"LISTENER_NAME_INNER_SCRAM___SHA___512_SASL_JAAS_CONFIG": f'{SCRAM} username="node" password="n";'}])
def test_a_new_cluster_stores_the_scram_user_of_kafkas_brokers(image, place):
    image.write("etc/kafka/jaas.conf", f'KafkaServer {{ {SCRAM} username="node" password="n"; }};')
    image.start(TWO_LISTENERS | place | {"SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-512"})
    admits(image, "node", "n", "SCRAM-SHA-512")
    refuses(image, "node", "other", "SCRAM-SHA-512")


def test_the_scram_user_of_kafkas_brokers_is_not_added_beside_other_users(image):
    image.write("etc/kafka/jaas.conf", f'KafkaServer {{ {SCRAM} username="node" password="n"; }};')
    for more in (STORED_USER, {}):
        image.start(TWO_LISTENERS | JAAS_FILE | {"SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-256"} | more)
        admits(image, "app", "p", "SCRAM-SHA-256")
        refuses(image, "node", "n", "SCRAM-SHA-256")
        image.stop()


def test_bitnamis_users_log_in_with_each_mechanism_and_its_default_user_does_not(image):
    image.write("run/secrets/passwords", "a,b\n")
    image.start({f"CFG_{name}": value for name, value in TWO_LISTENERS.items()} | {
        "CLIENT_USERS": "ann,bo", "CLIENT_PASSWORDS_FILE": "/run/secrets/passwords",
        "INTER_BROKER_USER": "node", "INTER_BROKER_PASSWORD": "n",
    })
    for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"):
        admits(image, "bo", "b", mechanism)
        refuses(image, "node", "n", mechanism)
    admits(image, "node", "n", port=9093)
    refuses(image, "ann", "b")
    refuses(image, "user", "bitnami")


def test_a_change_of_bitnamis_variables_revokes_the_old_passwords(image):
    mechanisms = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
    image.start(TWO_LISTENERS | {"CLIENT_USERS": "ann,bo", "CLIENT_PASSWORDS": "hidden1,hidden2"})
    admits(image, "ann", "hidden1", "SCRAM-SHA-512")
    assert "hidden" not in image.stop()
    image.start(TWO_LISTENERS | {"CLIENT_USERS": "ann,cy", "CLIENT_PASSWORDS": "new,c"})
    for mechanism in mechanisms:
        refuses(image, "ann", "hidden1", mechanism)
        refuses(image, "bo", "hidden2", mechanism)
        admits(image, "ann", "new", mechanism)
        admits(image, "cy", "c", mechanism)
    image.stop()
    image.start(TWO_LISTENERS)
    for mechanism in mechanisms:
        refuses(image, "ann", "new", mechanism)


def test_a_stored_password_replaces_that_of_bitnamis_variables_with_a_warning(image):
    variables = TWO_LISTENERS | {"CLIENT_USERS": "ann,bo", "CLIENT_PASSWORDS": "a,b"}
    image.start(variables)
    millrace("user", "add", "ann", *login(image, "bo", "b"), input="hidden\n")
    millrace("user", "add", "bo", *login(image, "bo", "b"), input="b\n")
    image.stop()
    image.start(variables)
    refuses(image, "ann", "a", "SCRAM-SHA-256")
    admits(image, "ann", "hidden", "SCRAM-SHA-256")
    millrace("user", "delete", "ann", *login(image, "bo", "b"))
    admits(image, "ann", "a", "SCRAM-SHA-256")
    assert re.findall(r'WARN .*`millrace user delete "(\w+)"', image.stop()) == ["ann"]


def test_bitnamis_jaas_file_says_whom_it_admits(image):
    image.write("opt/bitnami/kafka/config/kafka_jaas.conf", f'KafkaServer {{ {PLAIN} user_ann="a"; }};')
    image.start(TWO_LISTENERS | STORED_USER)
    admits(image, "ann", "a")
    refuses(image, "app", "p")
    assert re.search(r"WARN .*kafka_jaas.conf.*OUTER, and the cluster's stored users cannot.*unmount the file\n", image.stop())
    image.write("opt/bitnami/kafka/config/kafka_jaas.conf", "")
    image.start(TWO_LISTENERS | STORED_USER)
    admits(image, "app", "p")
    assert "no section KafkaServer" in image.stop()
    assert "no section KafkaServer" in image.refusal(TWO_LISTENERS | {"SASL_ENABLED_MECHANISMS": "PLAIN"})


@pytest.mark.parametrize("variables", [
    NO_USERS | {"LISTENER_NAME_INNER_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_node="n";'},
    JAAS_FILE,
    {"INTER_BROKER_PASSWORD": "n"},
])
def test_a_listener_that_is_given_no_user_admits_nobody_with_plain(image, variables):
    image.write("etc/kafka/jaas.conf", f"KafkaServer {{ {PLAIN}; }};")
    image.start(TWO_LISTENERS | STORED_USER | variables)
    refuses(image, "app", "p")
    admits(image, "app", "p", "SCRAM-SHA-256")
    assert "nobody can log in with PLAIN at the listener OUTER" in image.stop()


def test_settings_without_any_user_admit_the_stored_users_as_in_0_4_with_a_warning(image):
    image.start(TWO_LISTENERS | STORED_USER | NO_USERS)
    admits(image, "app", "p")
    assert "stored users can log in with PLAIN at the listener OUTER" in image.stop()


@pytest.mark.parametrize("text", ["", f'kafkaServer {{ {PLAIN} user_a="a"; }};'])
def test_a_missing_section_is_named(image, text):
    image.write("etc/kafka/jaas.conf", text)
    assert "no section KafkaServer or outer.KafkaServer" in image.refusal(TWO_LISTENERS | JAAS_FILE | {"SASL_ENABLED_MECHANISMS": "PLAIN"})


def test_bitnamis_certificates_protect_its_logins(image):
    certs = image.write("bitnami/kafka/config/certs/.gitkeep", "").parent
    millrace("cert", "init-ca", cwd=certs)
    millrace("cert", "broker", "localhost", "127.0.0.1", cwd=certs)
    for kind, name in (("x509", "kafka.keystore.pem"), ("pkey", "kafka.keystore.key")):
        subprocess.run(["openssl", kind, "-in", "millrace-clients/broker.pem", "-out", name], cwd=certs, check=True)
    image.start({
        "CFG_LISTENERS": "SASL_SSL://localhost:9092", "TLS_TYPE": "PEM",
        "CFG_LISTENER_NAME_SASL_SSL_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_ann="a";',
    })
    admits(image, "ann", "a", more=f"security.protocol=SASL_SSL\nssl.ca.location={certs}/millrace-clients/ca.pem")


@pytest.mark.parametrize(("variables", "section", "words"), [
    (JAAS_FILE, f'{PLAIN} user_a="hidden";', "no listener asks for a login"),
    ({"LISTENER_NAME_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_a="hidden";'}, "", "asks nobody to log in"),
    (TWO_LISTENERS | JAAS_FILE, 'com.example.LdapLoginModule required password="hidden";', "Java classes"),
    (TWO_LISTENERS | JAAS_FILE, f'{PLAIN} user_a="${{hidden}}";', "has a placeholder"),
    (TWO_LISTENERS | JAAS_FILE, f'{PLAIN} user_a="hidden', "jaas.conf: an entry of section 1"),
    (TWO_LISTENERS | {"CLIENT_USERS": "ann,bo", "CLIENT_PASSWORDS": "hidden"}, "", "2 users and 1 passwords"),
    (TWO_LISTENERS | {"CLIENT_USERS": "ann", "CLIENT_PASSWORDS": ""}, "", "KAFKA_CLIENT_PASSWORDS"),
    (TWO_LISTENERS | JAAS_FILE | {"SASL_ENABLED_MECHANISMS": "PLAIN", "MILLRACE_SASL_PLAIN_WITHOUT_TLS": "false"},
     f'{PLAIN} user_a="hidden";', "without TLS"),
    (TWO_LISTENERS | JAAS_FILE | {"SASL_ENABLED_MECHANISMS": "GSSAPI"},
     'com.sun.security.auth.module.Krb5LoginModule required keyTab="/etc/broker.keytab" principal="kafka/a@B";', "broker.keytab"),
])
def test_users_that_cannot_be_followed_are_refused(image, variables, section, words):
    image.write("etc/kafka/jaas.conf", f"KafkaServer {{\n{section}\n}};\n")
    told = image.refusal(variables)
    assert words in told and "hidden" not in told


def test_no_variable_changes_what_protects_the_broker_of_bitnamis_file(image):
    listeners = "SASL_PLAINTEXT://localhost:9092"
    image.write("bitnami/kafka/config/server.properties", f"listeners={listeners}\n")
    for name, value in {
        "CFG_LISTENERS": "PLAINTEXT://:9092",
        "CFG_LISTENER_SECURITY_PROTOCOL_MAP": "SASL_PLAINTEXT:PLAINTEXT",
        "CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true",
        "SUPER_USERS": "User:ann",
    }.items():
        assert f"KAFKA_{name}: it changes" in image.refusal({name: value})
    image.start({"CFG_LISTENERS": listeners, "CFG_NUM_PARTITIONS": 2, "CLIENT_USERS": "ann", "CLIENT_PASSWORDS": "a"})
    refuses(image, "ann", "a", "SCRAM-SHA-256")
    assert "adds no users" in image.stop()


def test_what_kafka_ignores_beside_its_logins_does_not_stop_the_start(image):
    image.start(TWO_LISTENERS | {
        "SECURITY_PROTOCOL": "SASL_PLAINTEXT", "SSL_KEY_CREDENTIALS": "missing", "CONFLUENT_TELEMETRY_API_KEY": "hidden",
        "SASL_MECHANISM": "PLAIN",
    })
    log = image.stop()
    assert "No listener has TLS" in log and "KAFKA_SECURITY_PROTOCOL" in log and "KAFKA_SASL_MECHANISM" in log and "hidden" not in log
