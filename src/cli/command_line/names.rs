//! Names that are valid, but probably do not match what the user means: lists and patterns where one
//! exact name is expected.

use millrace_client::requests::tell;

/// Warns if the name of a user is probably a mistake.
pub(super) fn warn_of_user(name: &str) {
    let has_prefix = name.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("User:"));
    let slip = match has_prefix {
        true => Some("has a prefix, which counts as part of the name"),
        // The subject of a certificate may have commas and a *, as in CN=*.example.com,O=shop.
        false if name.contains('=') => None,
        false => slip(name),
    };
    warn("user", name, slip);
}

/// Warns if an id is probably a mistake. `kind` names the kind of id.
pub(super) fn warn_of_id(kind: &str, id: &str) {
    warn(kind, id, slip(id));
}

fn slip(name: &str) -> Option<&'static str> {
    if name.contains(',') {
        Some("is one name with a comma, not a list")
    } else if name.contains('*') && name != "*" {
        Some("is no pattern: this * matches only a *")
    } else if name.trim() != name {
        Some("begins or ends with white space, which counts as part of the name")
    } else {
        None
    }
}

fn warn(kind: &str, name: &str, slip: Option<&str>) {
    if let Some(slip) = slip {
        tell(format_args!("millrace: {kind} {name:?} {slip}"));
    }
}
