//! The store as its callers see it, on a folder and on a server that gives fixed responses.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    thread,
};

use futures_lite::future::{block_on, poll_once};
use tempfile::TempDir;

use super::*;
use crate::config::{
    ConfigError, Sources,
    object_store::{ACCOUNT, ENDPOINT, KEY_FILE, URL},
};

const AWS_KEYS: &str = "aws_access_key_id=ID\naws_secret_access_key=hunter2\naws_session_token=hunter2";
const AZURE_KEY: &str = "SharedAccessSignature=sv=1&sig=hunter2";
const GOOGLE_KEY: &str = r#"{"private_key":"hunter2","private_key_id":"","client_email":"","disable_oauth":true}"#;
const CLOUDS: [(&str, &str); 3] = [("s3", AWS_KEYS), ("az", AZURE_KEY), ("gs", GOOGLE_KEY)];

fn open_with(settings: &[(&str, &str)]) -> Result<Store, ConfigError> {
    let mut sources = Sources::default();
    for (name, value) in settings {
        sources.set("--set", name, value)?;
    }
    Ok(Store::open(&sources.finish()?, &[])?.expect("a URL is set"))
}

/// A server on loopback, and a store that uses it.
struct Server {
    listener: TcpListener,
    store: Store,
    _keys: TempDir,
}

impl Server {
    fn new(scheme: &str, keys: &str) -> Result<Self, ConfigError> {
        let (listener, folder) = (
            TcpListener::bind("127.0.0.1:0").expect("a port"),
            TempDir::new().expect("a folder"),
        );
        let file = folder.path().join("keys");
        fs::write(&file, keys).expect("written");
        let store = open_with(&[
            (URL, &format!("{scheme}://logs/eu")),
            (ENDPOINT, &format!("http://{}", listener.local_addr().expect("bound"))),
            (KEY_FILE, &file.to_string_lossy()),
            (ACCOUNT, "acme"),
        ])?;
        Ok(Self {
            listener,
            store,
            _keys: folder,
        })
    }

    /// Reads bytes 2..5 of an object, while the server gives these responses: status with headers, and body.
    fn get(&self, responses: &[(&str, &str)]) -> Result<Bytes, StoreError> {
        thread::scope(|scope| {
            scope.spawn(|| {
                for (head, body) in responses {
                    let (mut stream, _) = self.listener.accept().expect("a connection");
                    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                    assert!(
                        lines
                            .take_while(|line| !line.is_empty())
                            .any(|line| line.contains("/logs/eu"))
                    );
                    let fixed = "ETag: \"1\"\r\nLast-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\nConnection: close";
                    let response = format!(
                        "HTTP/1.1 {head}\r\n{fixed}\r\nContent-Length: {}\r\n\r\n{body}",
                        body.len()
                    );
                    stream.write_all(response.as_bytes()).expect("sent");
                    _ = stream.read_to_end(&mut Vec::new());
                }
            });
            block_on(self.store.get("c/one".into(), 2..5))
        })
    }
}

const WHOLE: &str = "206 Partial\r\nContent-Range: bytes 2-4/9";

#[test]
fn a_read_gives_exactly_its_range_and_passes_over_short_faults() {
    let name = || "c/one".to_owned();
    for (scheme, keys) in CLOUDS {
        let server = Server::new(scheme, keys).expect("valid");
        let busy = ("503 Busy", "");
        assert_eq!(server.get(&[busy, (WHOLE, "cdef"), (WHOLE, "cde")]), Ok("cde".into()));
        let short = Err(StoreError::Short { name: name() });
        assert_eq!(
            server.get(&[("206 Partial\r\nContent-Range: bytes 2-3/4", "cd")]),
            short
        );
        assert_eq!(server.get(&[("416 Beyond", "")]), short);
        let code = if scheme == "az" { "BlobNotFound" } else { "NoSuchKey" };
        let missing = server.get(&[("404 Not Found", &format!("<Error><Code>{code}</Code></Error>"))]);
        assert_eq!(missing, Err(StoreError::Missing { name: name() }));
    }
}

#[test]
fn an_error_has_its_cause_on_one_line_and_no_secret() {
    for (scheme, keys) in CLOUDS {
        let server = Server::new(scheme, keys).expect("valid");
        let mut errors = Vec::new();
        for (head, code, times, expected) in [
            ("403 No", "SignatureDoesNotMatch", 1, "are wrong or have expired"),
            ("403 No", "AccessDenied", 1, "allow them to read"),
            ("404 No", "NoSuchBucket", 1, "the bucket logs does not exist"),
            ("404 No", "", 1, "refuses the request (HTTP 404)"),
            (
                "400 No",
                "AuthorizationHeaderMalformed",
                1,
                "correct remote.storage.region",
            ),
            ("301 Moved", "", 1, "remote.storage.region"),
            ("200 OK", "", 1, "unexpected response"),
            ("503 No", "SlowDown", 3, "overloaded or failing (HTTP 503 SlowDown)"),
        ] {
            let body = format!("<Error>\n<Code>{code}</Code>\n<Token>hunter2</Token></Error>");
            errors.push((server.get(&vec![(head, &*body); times]), expected));
        }
        for (result, expected) in errors {
            let error = result.expect_err(expected).to_string();
            let is_clean = !error.contains("hunter2") && !error.contains('\n');
            assert!(error.contains(expected) && is_clean, "{scheme}: {error}");
        }
    }
}

#[test]
fn an_unusable_key_file_is_an_error_that_does_not_quote_it() {
    for (scheme, keys, expected) in [
        ("s3", "hunter2", "aws_access_key_id"),
        ("az", "AccountKey=hunter2!", "AccountKey="),
        ("gs", "\"hunter2\"", "service account"),
    ] {
        let error = Server::new(scheme, keys).err().expect("unusable").to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn reads_do_not_wait_for_uploads() {
    let server = Server::new("s3", AWS_KEYS).expect("valid");
    let mut uploads: Vec<_> = (0..100)
        .map(|n| server.store.put(format!("c/{n}"), Vec::new()))
        .collect();
    for upload in &mut uploads {
        assert_eq!(block_on(poll_once(upload)), None);
    }
    // The next connection would be that of a further upload, if they had no limit.
    let _stalled: Vec<_> = server.listener.incoming().take(worker::UPLOADS).collect();
    assert_eq!(server.get(&[(WHOLE, "cde")]), Ok("cde".into()));
}

#[test]
fn no_name_leads_out_of_the_store() {
    let outer = TempDir::new().expect("a folder");
    let (root, beside) = (outer.path().join("store"), outer.path().join("beside"));
    fs::create_dir(&root).expect("made");
    fs::write(&beside, "kept").expect("written");
    let store = open_with(&[(URL, &format!("file://{}", root.display()))]).expect("valid");
    block_on(async {
        store.put("c/one".into(), vec!["abc".into()]).await.expect("written");
        assert_eq!(store.list(String::new()).await.expect("listed").folders, ["c"]);
        for name in ["../beside", "c/../../beside", &beside.to_string_lossy()] {
            store.put(name.into(), Vec::new()).await.expect_err(name);
            store.get(name.into(), 0..1).await.expect_err(name);
            store.delete(vec![name.into()]).await.expect_err(name);
        }
        store.list("..".into()).await.expect_err("outside");
    });
    assert_eq!(fs::read_to_string(beside).expect("still there"), "kept");
}
