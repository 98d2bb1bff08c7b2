"""What it takes to derive the CA of nodes that share a key store or a password."""

import hashlib
import subprocess

import pytest
from image_root import image_fixture  # noqa: F401
from kafka_images import voter
from timing import wait

NODE = voter(1, "127.0.0.1:9092", ["127.0.0.1:9093", "127.0.0.1:9193"])


def openssl(*arguments, **options):
    return subprocess.run(["openssl", *arguments], capture_output=True, check=True, **options).stdout


def key_of_ca(image, variables, **others):
    folder = image.root / f"data/{len(image.processes)}"
    image.launch(NODE | {"LOG_DIRS": folder} | variables, **others)
    wait("the node has its certificate", (folder / "node-tls/node.key").exists)
    key = openssl("x509", "-in", folder / "node-tls/ca.pem", "-pubkey", "-noout")
    image.processes[-1].kill()
    image.processes[-1].wait(30)
    return key


def test_the_ca_of_a_key_store_depends_on_its_decrypted_key_alone(image):
    def with_store(key, password):
        openssl("pkcs12", "-export", "-inkey", f"{key}.key", "-in", f"{key}.pem", "-out", "store.p12", "-passout", f"pass:{password}", cwd=image.root)
        return key_of_ca(image, {
            "LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SSL", "SSL_KEYSTORE_TYPE": "PKCS12",
            "SSL_KEYSTORE_LOCATION": image.root / "store.p12", "SSL_KEYSTORE_PASSWORD": password,
        })

    for key in ("a", "b"):
        openssl("req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", f"{key}.key", "-out", f"{key}.pem", "-subj", "/CN=kafka", cwd=image.root)
    assert with_store("a", "first") == with_store("a", "second") != with_store("b", "first")


@pytest.mark.parametrize(("others", "cluster"), [({"CLUSTER_ID": "one"}, "one"), ({"KAFKA_KRAFT_CLUSTER_ID": "other"}, "other"),
                                                 ({}, "1@127.0.0.1:9093")])
def test_a_guess_of_the_password_costs_210000_rounds_for_each_cluster_in_every_version(image, others, cluster):
    seed = hashlib.pbkdf2_hmac("sha512", b"hidden", f"Millrace CA of one cluster's password {cluster}".encode(), 210_000)[:32]
    expected = openssl("pkey", "-inform", "DER", "-pubout", input=bytes.fromhex("302e020100300506032b657004220420") + seed)
    variables = {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT", "INTER_BROKER_PASSWORD": "hidden"}
    assert key_of_ca(image, variables, **others) == expected


def test_a_node_that_cannot_read_which_cas_it_has_trusted_does_not_guess(image):
    variables = NODE | {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT", "INTER_BROKER_PASSWORD": "hidden"}
    key_of_ca(image, variables)
    trusted = image.root / "data/0/node-tls/ca.pem"
    assert trusted.read_text().count("BEGIN") == 1
    trusted.unlink()
    trusted.symlink_to(trusted)
    assert image.launch(variables | {"LOG_DIRS": image.root / "data/0"}).wait(60) == 1
    assert f"{trusted}: Too many levels of symbolic links" in image.log.read_text()
