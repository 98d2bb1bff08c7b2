//! The store as its callers see it, on a folder and on a server that gives fixed responses.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    thread,
};

use futures_lite::future::{block_on, poll_once};
use millrace_settings::{
    ConfigError, Sources,
    object_store::{ACCOUNT, ENDPOINT, KEY_FILE, URL},
};
use tempfile::TempDir;

use super::*;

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
        self.serve(responses, self.store.get("c/one".into(), 2..5)).0
    }

    /// The result of a request while the server gives these responses, and all that the server has received.
    fn serve<T>(&self, responses: &[(&str, &str)], request: BoxedLocal<T>) -> (T, Vec<String>) {
        let respond = |(head, body): &(&str, &str)| {
            let (mut stream, _) = self.listener.accept().expect("a connection");
            let (mut reader, mut received) = (BufReader::new(stream.try_clone().expect("a socket")), String::new());
            while !received.ends_with("\r\n\r\n") {
                assert_ne!(reader.read_line(&mut received).expect("a line"), 0);
            }
            assert!(
                ["/logs/eu", "prefix=eu%2F", "/logs?delete"]
                    .iter()
                    .any(|part| received.contains(part))
            );
            let fixed = "ETag: \"1\"\r\nLast-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\nConnection: close";
            let response = format!(
                "HTTP/1.1 {head}\r\n{fixed}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).expect("sent");
            _ = reader.read_to_string(&mut received);
            received
        };
        thread::scope(|scope| {
            let server = scope.spawn(|| responses.iter().map(respond).collect());
            (block_on(request), server.join().expect("no panic"))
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
            // S3 is asked whether the object exists.
            (
                "403 No",
                "AccessDenied",
                1 + usize::from(scheme == "s3"),
                "allow them to read",
            ),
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

/// A page of S3's listing of the folder `c`, with the objects of these numbers.
fn page(numbers: Range<usize>, token: &str) -> String {
    let time = "<LastModified>2024-01-01T00:00:00Z</LastModified>";
    let objects = numbers.map(|n| format!("<Contents><Key>eu/c/{n:04}</Key><Size>{n}</Size>{time}</Contents>"));
    let objects = Vec::from_iter(objects).concat();
    format!("<ListBucketResult>{objects}<NextContinuationToken>{token}</NextContinuationToken></ListBucketResult>")
}

fn numbered(numbers: Range<u64>) -> Vec<(String, u64)> {
    numbers.map(|n| (format!("{n:04}"), n)).collect()
}

#[test]
fn a_page_of_a_bucket_takes_one_request_unless_the_server_cuts_it_short() {
    let server = Server::new("s3", AWS_KEYS).expect("valid");
    let list = |pages: &[String]| {
        let responses = Vec::from_iter(pages.iter().map(|page| ("200 OK", page.as_str())));
        server.serve(&responses, server.store.list_after("c".into(), "0004".into()))
    };
    let (full, requests) = list(&[page(5..1005, "more")]);
    assert_eq!(full, Ok(numbered(5..1005)));
    assert!(requests[0].contains("start-after=eu%2Fc%2F0004"), "{requests:?}");
    // This server also ignores the offset.
    let (last, requests) = list(&[page(0..7, "a"), page(0..0, "b"), page(7..9, "")]);
    assert_eq!(last, Ok(numbered(5..9)));
    assert!(requests[2].contains("continuation-token=b"), "{requests:?}");
    let (endless, _) = list(&[page(0..0, "a"), page(0..0, "a")]);
    assert!(endless.expect_err("no end").to_string().contains("repeats a page"));
}

#[test]
fn a_refused_object_is_missing_only_if_a_whole_listing_lacks_it() {
    let server = Server::new("s3", AWS_KEYS).expect("valid");
    let denied = ("403 No", "<Error><Code>AccessDenied</Code></Error>");
    let is_missing = |page: &str| matches!(server.get(&[denied, ("200 OK", page)]), Err(StoreError::Missing { .. }));
    assert!(is_missing(&page(0..0, "")));
    assert!(!is_missing(&page(0..0, "more")));
    assert!(!is_missing(&page(0..1, "").replace("0000", "one")));
}

#[test]
fn a_deletion_in_a_bucket_repeats_and_returns_only_what_is_left() {
    let server = Server::new("s3", AWS_KEYS).expect("valid");
    let errors = |all: &[(&str, &str)]| {
        let error = |(name, code): &(&str, &str)| {
            format!("<Error><Key>eu/c/{name}</Key><Code>{code}</Code><Message>why</Message></Error>")
        };
        format!(
            "<DeleteResult>{}</DeleteResult>",
            Vec::from_iter(all.iter().map(error)).concat()
        )
    };
    let names = ["c/free", "c/busy", "c/held", "c/gone"].map(String::from).to_vec();
    let first = errors(&[
        ("busy", "InternalError"),
        ("held", "AccessDenied"),
        ("gone", "NoSuchKey"),
    ]);
    let responses = [("200 OK", &*first), ("200 OK", &errors(&[("held", "AccessDenied")]))];
    let (result, requests) = server.serve(&responses, server.store.delete_each(names.clone()));
    let (left, error) = result.expect_err("one is held");
    assert_eq!(left, ["c/held"]);
    assert!(error.to_string().contains("delete c/held: ") && error.to_string().contains("AccessDenied: why"));
    assert_eq!(requests[1].matches("<Key>").count(), 2, "{requests:?}");

    let (result, _) = server.serve(&[("404 No", "")], server.store.delete_each(names.clone()));
    assert_eq!(result.expect_err("refused as a whole").0, names);
}

#[test]
fn a_folder_is_listed_in_pages_and_deleted_past_a_failure() {
    let root = TempDir::new().expect("a folder");
    fs::create_dir(root.path().join("c")).expect("made");
    for (name, bytes) in numbered(0..1100) {
        let file = fs::File::create(root.path().join("c").join(name)).expect("a file");
        file.set_len(bytes).expect("a size");
    }
    let store = open_with(&[(URL, &format!("file://{}", root.path().display()))]).expect("valid");
    let after = |name: &str| block_on(store.list_after("c".into(), name.into())).expect("listed");
    assert_eq!((after(""), after("0999")), (numbered(0..1000), numbered(1000..1100)));

    // A folder cannot be deleted as an object.
    let names = ["c/1097", "c", "../outside", "c/none", "c/1098"].map(String::from);
    let (left, _) = block_on(store.delete_each(names.into())).expect_err("two are left");
    assert_eq!(left, ["../outside", "c"]);
    assert_eq!(after("1096"), numbered(1099..1100));
}
