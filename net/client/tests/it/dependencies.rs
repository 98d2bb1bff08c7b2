//! What an application gets with the crate's default features.

use std::process::Command;

#[test]
fn the_default_build_has_no_broker_no_c_and_no_rkyv_format() {
    let output = Command::new(env!("CARGO"))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args([
            "tree",
            "--offline",
            "--package",
            "millrace-client",
            "--edges",
            "normal,build",
        ])
        .args(["--prefix", "none", "--format", "{p} {f}"])
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).expect("text");
    assert!(tree.contains("millrace-wire"), "{tree}");
    for line in tree.lines() {
        let name = line.split(' ').next().unwrap_or_default();
        let shared = ["-client", "-derive", "-layout", "-records", "-ring", "-wire"];
        assert!(
            name.strip_prefix("millrace").is_none_or(|it| shared.contains(&it)),
            "{line}"
        );
        assert!(
            !["cc", "cmake", "bindgen", "pkg-config", "tokio"].contains(&name),
            "{line}"
        );
        let formats = ["aligned", "endian", "pointer_width"];
        assert!(
            name != "rkyv" || !formats.iter().any(|format| line.contains(format)),
            "{line}"
        );
    }
}

#[cfg(not(any(feature = "tls", feature = "scram")))]
#[test]
fn a_missing_feature_is_named() {
    use millrace_client::{Error, Security};
    for (protocol, missing) in [("SSL", "tls"), ("SASL_PLAINTEXT", "scram")] {
        let properties = [
            ("security.protocol", protocol),
            ("sasl.username", "u"),
            ("sasl.password", "p"),
        ];
        let error = Security::from_properties(properties).expect_err(missing);
        assert!(
            matches!(error, Error::MissingFeature { feature, .. } if feature == missing),
            "{error}"
        );
    }
}
