//! Reads the metrics of a Millrace broker.

use std::{fs, path::Path, time::Duration};

use crate::Outcome;

/// Longest wait for a response.
const PATIENCE: Duration = Duration::from_secs(30);

/// The `admin.listen` of the first node that was started in `folder`, which its log names.
///
/// # Errors
/// The log cannot be read, or names none.
pub(crate) fn address_of_first_node(folder: &Path) -> Outcome<String> {
    let log = fs::read_to_string(folder.join("1/broker.log"))?;
    let rest = log.split_once("serving the console at http://").map(|(_, rest)| rest);
    let address = rest.and_then(|rest| rest.split(',').next());
    Ok(address.ok_or("the first node's log names no console")?.to_owned())
}

/// A page in Prometheus's text format.
pub(crate) struct Page(pub String);

/// One line of a page.
pub(crate) struct Sample<'a> {
    /// What stands between the braces.
    labels: &'a str,
    pub value: f64,
}

impl<'a> Sample<'a> {
    /// The value of a label, or an empty text. The value must have no comma, as a topic's name has none.
    pub(crate) fn label(&self, name: &str) -> &'a str {
        let mut labels = self.labels.split(',').filter_map(|label| label.split_once('='));
        let found = labels.find(|(key, _)| *key == name);
        found.map_or("", |(_, value)| value.trim_matches('"'))
    }
}

impl Page {
    /// Fetches a path such as `/metrics` from a broker's `admin.listen`.
    ///
    /// # Errors
    /// Nothing listens there, or the response has no metrics of Millrace.
    pub(crate) fn fetch(address: &str, path: &str) -> Outcome<Self> {
        let request = ureq::get(format!("http://{address}{path}")).config();
        let request = request.proxy(None).max_redirects(0).http_status_as_error(false);
        let response = request.timeout_global(Some(PATIENCE)).build().call();
        // The page of all partitions may exceed the library's default limit.
        let text = response.and_then(|response| response.into_body().with_config().limit(u64::MAX).read_to_string());
        let text = text.map_err(|e| format!("{address}: {e}"))?;
        match text.contains("# TYPE millrace_") {
            true => Ok(Self(text)),
            false => Err(format!("{address} shows no metrics of Millrace; give its admin.listen").into()),
        }
    }

    /// The samples of a metric.
    pub(crate) fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sample<'a>> {
        self.0.lines().filter_map(move |line| {
            let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            let labels = match labels {
                "" => "",
                _ => labels.strip_prefix('{')?.strip_suffix('}')?,
            };
            let value = value.parse().ok()?;
            Some(Sample { labels, value })
        })
    }

    /// The sum of a metric's samples.
    pub(crate) fn sum(&self, name: &str) -> f64 {
        self.samples(name).map(|sample| sample.value).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_a_metric_are_added() {
        let page = "# TYPE a counter\na_total{t=\"x\"} 2.0\na_total{t=\"y\"} 3.5\na_totals 9\nb 1\n";
        assert_eq!(Page(page.into()).sum("a_total").to_bits(), 5.5_f64.to_bits());
    }
}
