//! Lists that are filtered, sorted and cut into pages.

use std::cmp::Ordering;

use serde::Serialize;

use super::{query::Query, reply::RequestFailure};

const LIMIT_DEFAULT: usize = 100;
/// Rows of one page.
const LIMIT_MAX: usize = 1_000;

/// The part of a list that a viewer asks for.
#[derive(Debug)]
pub(in crate::console) struct List {
    /// In lower case, and without the spaces that pasting leaves around it.
    pub filter: String,
    /// The column to sort by.
    pub sort: &'static str,
    is_descending: bool,
    offset: usize,
    limit: usize,
}

/// The value of a row in the column that is sorted by.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(in crate::console) enum Key<'a> {
    Text(&'a str),
    Integer(i64),
    Real(f64),
    /// Comes last in both orders.
    Unknown,
}

impl<'a> From<&'a str> for Key<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text)
    }
}

impl From<f64> for Key<'_> {
    fn from(real: f64) -> Self {
        if real.is_nan() { Self::Unknown } else { Self::Real(real) }
    }
}

macro_rules! integer_keys {
    ($($integer:ty),+) => {$(
        impl From<$integer> for Key<'_> {
            fn from(integer: $integer) -> Self {
                Self::Integer(i64::try_from(integer as i128).unwrap_or(i64::MAX))
            }
        }
    )+};
}
integer_keys!(i32, i64, u32, u64, usize);

impl<T: Into<Self>> From<Option<T>> for Key<'_> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Unknown, Into::into)
    }
}

/// Some rows of a list.
#[derive(Debug, Serialize)]
pub(in crate::console) struct Page<T> {
    /// Rows that the viewer may see.
    pub total: usize,
    /// Those of them that pass the filter.
    pub matching: usize,
    offset: usize,
    limit: usize,
    pub rows: Vec<T>,
}

impl<T> Page<T> {
    pub(in crate::console) fn map<U>(self, change: impl FnMut(T) -> U) -> Page<U> {
        Page {
            total: self.total,
            matching: self.matching,
            offset: self.offset,
            limit: self.limit,
            rows: self.rows.into_iter().map(change).collect(),
        }
    }
}

impl List {
    /// Takes a list's parameters from a query. The first of `columns` is the default for `sort`.
    pub(in crate::console) fn read(query: &mut Query, columns: &[&'static str]) -> Result<Self, RequestFailure> {
        let filter = query.text("filter").unwrap_or_default().trim().to_lowercase();
        let sort = match query.text("sort").unwrap_or_default().as_str() {
            "" => columns[0],
            wanted => *columns.iter().find(|column| **column == wanted).ok_or_else(|| {
                let columns = columns.join(", ");
                RequestFailure::bad_request(format!(
                    "this list cannot be sorted by {wanted:?}: use one of {columns}"
                ))
            })?,
        };
        let is_descending = match query.text("order").unwrap_or_default().as_str() {
            "" | "asc" => false,
            "desc" => true,
            other => {
                return Err(RequestFailure::bad_request(format!(
                    "order is asc or desc, not {other:?}"
                )));
            }
        };
        let offset = query.parsed("offset")?.unwrap_or(0);
        let limit = query.parsed("limit")?.unwrap_or(LIMIT_DEFAULT);
        if limit > LIMIT_MAX {
            return Err(RequestFailure::bad_request(format!(
                "limit is at most {LIMIT_MAX}: ask for further rows with offset"
            )));
        }
        Ok(Self {
            filter,
            sort,
            is_descending,
            offset,
            limit,
        })
    }

    /// Whether a text contains the filter, in upper or lower case.
    pub(in crate::console) fn matches(&self, text: &str) -> bool {
        self.filter.is_empty() || text.to_lowercase().contains(&self.filter)
    }

    /// The page of the rows to `keep`. `key` gives a row's value in a column. Rows with equal values
    /// stay in their order.
    pub(in crate::console) fn page<T>(
        &self,
        mut rows: Vec<T>,
        keep: impl Fn(&T) -> bool,
        key: impl for<'a> Fn(&'a T, &'static str) -> Key<'a>,
    ) -> Page<T> {
        let total = rows.len();
        rows.retain(keep);
        rows.sort_by(|a, b| match (key(a, self.sort), key(b, self.sort)) {
            (Key::Unknown, Key::Unknown) => Ordering::Equal,
            (Key::Unknown, _) => Ordering::Greater,
            (_, Key::Unknown) => Ordering::Less,
            (a, b) if self.is_descending => b.partial_cmp(&a).unwrap_or(Ordering::Equal),
            (a, b) => a.partial_cmp(&b).unwrap_or(Ordering::Equal),
        });
        let matching = rows.len();
        let mut rows: Vec<T> = rows.into_iter().skip(self.offset).take(self.limit).collect();
        rows.shrink_to_fit();
        Page {
            total,
            matching,
            offset: self.offset,
            limit: self.limit,
            rows,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(query: &str) -> String {
        let rows = vec![("a", Some(2)), ("b", None), ("C", Some(1)), ("d", Some(2))];
        let list = List::read(&mut Query::parse(query).expect("a query"), &["size"]).expect("a list");
        let page = list.page(rows, |row| list.matches(row.0), |row, _| row.1.into());
        page.map(|row| row.0).rows.concat()
    }

    #[test]
    fn unknown_values_come_last_and_ties_keep_their_order() {
        assert_eq!(names(""), "Cadb");
        assert_eq!(names("order=desc"), "adCb");
        assert_eq!(names("order=desc&offset=1&limit=2"), "dC");
        assert_eq!(names("filter=c"), "C");
        assert_eq!(names("filter=+c%09&limit=1+"), "C");
        assert_eq!(names("offset=18446744073709551615"), "");
    }
}
