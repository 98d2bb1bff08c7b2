//! The steps of a search for a whole key: what the cursor carries from one to the next.
//! [`KeySearch`] decides what the search covers.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use hyper::StatusCode;
use millrace_client::requests::key_search::{KeyHash, KeySearch, WantedKey};
use serde::{Deserialize, Serialize};

use super::selection::{Origin, Selection};
use crate::console::{
    browse::{cursor::InvalidCursor, messages::KeyEvidence},
    http::reply::RequestFailure,
};

/// What follows the dot in the cursor of such a search, as JSON in base64url.
#[derive(Serialize, Deserialize)]
struct Carried {
    partition_count: u32,
    evidence: KeyEvidence,
}

pub(super) struct KeySteps {
    partition_count: u32,
    pub(super) search: KeySearch,
}

impl KeySteps {
    /// Takes what earlier steps have seen out of the cursor in `origin`.
    pub(super) fn resume(
        key: &str,
        partitioner: Option<KeyHash>,
        selection: &Selection<'_>,
        origin: &mut Origin,
    ) -> Result<Self, RequestFailure> {
        selection.require_keys_level()?;
        let partition_count = selection.partition_count();
        let mut search = KeySearch::new(WantedKey::new(key), partitioner, partition_count);
        if let Origin::Cursor(text) = origin {
            let carried = split_off_carried(text).ok_or_else(|| RequestFailure::bad_request(InvalidCursor))?;
            if partitioner.is_some() && carried.partition_count != partition_count {
                let message = "the number of partitions has changed during the search: start it again";
                return Err(RequestFailure::new(StatusCode::CONFLICT, message));
            }
            search.add_evidence(carried.evidence.into());
        }
        Ok(Self {
            partition_count,
            search,
        })
    }

    /// Says what the search covers. With `is_whole`, each key of those partitions was seen.
    pub(super) fn coverage(&self, has_chosen_partitions: bool, is_whole: bool) -> String {
        if has_chosen_partitions {
            return "The search covers only the chosen partitions.".to_owned();
        }
        match self.search.shortcut().filter(|_| is_whole) {
            Some(shortcut) => format!("{} {shortcut}", self.search.coverage()),
            None => self.search.coverage(),
        }
    }

    /// The end of the next cursor.
    pub(super) fn cursor_suffix(&self) -> String {
        let carried = Carried {
            partition_count: self.partition_count,
            evidence: self.search.evidence().into(),
        };
        let json = serde_json::to_vec(&carried).expect("it has no maps");
        format!(".{}", URL_SAFE_NO_PAD.encode(json))
    }
}

fn split_off_carried(cursor: &mut String) -> Option<Carried> {
    let (positions, carried) = cursor.split_once('.')?;
    let carried = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(carried).ok()?).ok()?;
    cursor.truncate(positions.len());
    Some(carried)
}
