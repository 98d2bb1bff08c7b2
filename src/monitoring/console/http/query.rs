//! The parameters in a URL.

use std::{collections::BTreeMap, str::FromStr};

use percent_encoding::percent_decode_str;

use super::reply::RequestFailure;

/// Parameters that a route has not read yet, decoded.
#[derive(Debug)]
pub(in crate::console) struct Query {
    unread: BTreeMap<String, String>,
    /// The names that the route has asked for, to tell a viewer who uses another.
    known: Vec<&'static str>,
}

fn decode(encoded: &str) -> Result<String, RequestFailure> {
    match percent_decode_str(&encoded.replace('+', " ")).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => Err(RequestFailure::bad_request(format!(
            "{encoded:?} is not percent-encoded UTF-8"
        ))),
    }
}

impl Query {
    /// Reads what follows the `?` of a URL, as browsers encode forms.
    pub(in crate::console) fn parse(query: &str) -> Result<Self, RequestFailure> {
        let mut unread = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if unread.insert(decode(name)?, decode(value)?).is_some() {
                return Err(RequestFailure::bad_request(format!(
                    "the parameter {name:?} is given twice"
                )));
            }
        }
        let known = Vec::new();
        Ok(Self { unread, known })
    }

    pub(in crate::console) fn text(&mut self, name: &'static str) -> Option<String> {
        self.known.push(name);
        self.unread.remove(name)
    }

    pub(in crate::console) fn required(&mut self, name: &'static str) -> Result<String, RequestFailure> {
        (self.text(name)).ok_or_else(|| RequestFailure::bad_request(format!("the parameter {name} is missing")))
    }

    pub(in crate::console) fn parsed<T: FromStr>(&mut self, name: &'static str) -> Result<Option<T>, RequestFailure> {
        let parse = |text: String| {
            (text.trim().parse())
                .map_err(|_| RequestFailure::bad_request(format!("{text:?} is not a valid value for {name}")))
        };
        self.text(name).map(parse).transpose()
    }

    /// One of `choices`, in upper or lower case. An empty value counts as absent.
    pub(in crate::console) fn one_of(
        &mut self,
        name: &'static str,
        choices: &[&'static str],
    ) -> Result<Option<&'static str>, RequestFailure> {
        let choose = |text: String| {
            let chosen = choices
                .iter()
                .copied()
                .find(|choice| choice.eq_ignore_ascii_case(&text));
            chosen.ok_or_else(|| {
                RequestFailure::bad_request(format!("{name} is one of {}, not {text:?}", choices.join(", ")))
            })
        };
        self.text(name).filter(|text| !text.is_empty()).map(choose).transpose()
    }

    /// Fails if a parameter was not read.
    pub(in crate::console) fn finish(self) -> Result<(), RequestFailure> {
        let Some(name) = self.unread.keys().next() else {
            return Ok(());
        };
        let known = match self.known.is_empty() {
            true => "none".to_owned(),
            false => self.known.join(", "),
        };
        Err(RequestFailure::bad_request(format!(
            "there is no parameter {name:?}: this route takes {known}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_hold_any_text() {
        let mut query = Query::parse("id=a+b%2Bc%26%3D%C3%A9%00&&n=-3&empty").expect("valid");
        assert_eq!(query.text("id").as_deref(), Some("a b+c&=é\0"));
        assert_eq!(query.parsed("n"), Ok(Some(-3)));
        assert_eq!(query.required("empty").as_deref(), Ok(""));
        assert_eq!(query.finish(), Ok(()));
    }
}
