use millrace_values::{KeyOrValue, SchemaError, SchemaId, Subject, limits::REFERENCES_MAX, load};
use serde_json::json;

/// Loads from a registry in which each schema refers to the subject that `next` names for the number
/// of requests so far. Returns the paths that were requested, too.
fn follow(next: impl Fn(usize) -> Option<String>) -> (Option<SchemaError>, Vec<String>) {
    let mut paths = Vec::new();
    let loaded = load(None, SchemaId::Number(7), |path| {
        let references =
            next(paths.len()).map(|subject| [json!({ "name": subject, "subject": subject, "version": 3 })]);
        paths.push(path.to_owned());
        let response = json!({ "schema": "\"int\"", "references": references });
        Ok(Some(response.to_string().into()))
    });
    (loaded.err(), paths)
}

#[test]
fn a_subject_stays_one_segment_of_the_path() {
    let (error, paths) = follow(|count| (count == 0).then(|| "//other.invalid/a b?c#d".to_owned()));
    let reference = "/subjects/%2F%2Fother.invalid%2Fa%20b%3Fc%23d/versions/3?deleted=true";
    assert_eq!(
        (error, paths),
        (None, vec!["/schemas/ids/7".to_owned(), reference.to_owned()])
    );
    for (subject, escaped) in [("..", ".."), ("a/../../config", "a%2F..%2F..%2Fconfig")] {
        let (error, paths) = follow(|_| Some(subject.to_owned()));
        let list = format!("/schemas?subjectPrefix={escaped}&deleted=true");
        assert!(matches!(error, Some(SchemaError::Response { .. })) && paths[1..] == [list]);
    }
}

#[test]
fn references_are_in_the_context_of_their_schema_unless_they_name_one() {
    let schema = |subject: &str, next: &[&str]| {
        let references = next
            .iter()
            .map(|next| json!({ "name": next, "subject": next, "version": 1 }));
        json!({ "schema": "\"int\"", "subject": subject, "references": references.collect::<Vec<_>>() })
    };
    let mut responses = [
        ("/schemas/ids/7?subject=t-key", schema(":.eu:t-key", &[":.us:a", "c"])),
        ("/subjects/%3A.us%3Aa/versions/1?deleted=true", schema("", &["b"])),
        ("/subjects/%3A.us%3Ab/versions/1?deleted=true", schema("", &[])),
        ("/subjects/%3A.eu%3Ac/versions/1?deleted=true", schema("", &[])),
    ]
    .into_iter();
    let loaded = load(Some(&Subject::of("t", KeyOrValue::Key)), SchemaId::Number(7), |path| {
        let (expected, response) = responses.next().expect("no further request");
        assert_eq!(path, expected);
        Ok(Some(response.to_string().into()))
    });
    assert_eq!((loaded.err(), responses.len()), (None, 0));
}

#[test]
fn references_end() {
    let (error, paths) = follow(|count| Some(format!("s{}", count % 3)));
    assert_eq!((error, paths.len()), (Some(SchemaError::Cycle), 4));
    let (error, paths) = follow(|count| Some(format!("s{count}")));
    assert_eq!(
        (error, paths.len()),
        (Some(SchemaError::TooManyReferences), 1 + REFERENCES_MAX)
    );
}

#[test]
fn other_responses_are_refused_in_few_words() {
    let refusal =
        |body: String| load(None, SchemaId::Number(7), |_| Ok(Some(body.clone().into()))).expect_err("no schema");
    assert!(matches!(refusal("<html>".into()), SchemaError::Response { .. }));
    assert!(matches!(refusal("null".into()), SchemaError::Response { .. }));
    let unknown = refusal(json!({ "schema": "", "schemaType": "X".repeat(100_000) }).to_string());
    assert!(unknown.to_string().len() < 400, "{unknown}");
}
