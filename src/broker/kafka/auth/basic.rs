//! HTTP's Basic authentication (RFC 7617).

use base64::{Engine, engine::general_purpose::STANDARD};

/// The user and the password in the value of the header `Authorization`.
pub fn credentials(header: &str) -> Option<(String, String)> {
    let (_, encoded) = header
        .split_once(' ')
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let (user, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_may_have_colons() {
        let known = Some(("alice".to_owned(), "a:b".to_owned()));
        assert_eq!(credentials("Basic YWxpY2U6YTpi"), known);
        assert_eq!(credentials("basic  YWxpY2U6YTpi"), known);
        for wrong in ["Bearer YWxpY2U6YTpi", "Basic YWxpY2U=", "Basic %", "Basic"] {
            assert_eq!(credentials(wrong), None, "{wrong}");
        }
    }
}
