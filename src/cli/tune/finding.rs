//! What a check says.

use std::fmt;

use serde::Serialize;

use super::tree::Value;

/// One thing that is checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Check {
    /// Its name in the output.
    pub(super) check: &'static str,
    /// Why it matters.
    pub(super) why: &'static str,
    /// The entry that says what was measured.
    pub(super) notes: &'static str,
}

/// Whether something is as wanted, and who can change it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum FindingState {
    /// Nothing to do.
    AsWanted,
    /// Other hardware would be faster. Nothing to do on this host.
    Hardware,
    /// `millrace tune apply` changes it.
    Apply,
    /// An administrator has to change it.
    ByHand,
}

/// A value to write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct HostChange {
    pub(super) former: Value,
    pub(super) to: String,
    /// A value that the kernel replaces when this one is written.
    pub(super) replaces: Option<Value>,
}

/// Result of one check.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    #[serde(flatten)]
    pub(super) check: Check,
    pub(super) state: FindingState,
    /// The device, if there can be several.
    pub(super) device: Option<String>,
    /// Where the present value is read.
    pub(super) path: String,
    pub(super) present: String,
    pub(super) wanted: String,
    /// What to do by hand.
    pub(super) remedy: Option<String>,
    /// What `millrace tune apply` writes.
    #[serde(skip)]
    pub(super) changes: Vec<HostChange>,
}

impl Check {
    /// A finding that there is nothing to do.
    pub(super) fn found(
        self,
        path: impl Into<String>,
        present: impl Into<String>,
        wanted: impl Into<String>,
    ) -> Finding {
        Finding {
            check: self,
            state: FindingState::AsWanted,
            device: None,
            path: path.into(),
            present: present.into(),
            wanted: wanted.into(),
            remedy: None,
            changes: Vec::new(),
        }
    }
}

impl Finding {
    pub(super) fn of(mut self, device: &str) -> Self {
        self.device = Some(device.to_owned());
        self
    }

    /// To be changed by writing `to` to these files; as wanted if there are none.
    pub(super) fn change<'a>(mut self, files: impl IntoIterator<Item = &'a Value>, to: &str) -> Self {
        self.changes.extend(files.into_iter().map(|former| HostChange {
            former: former.clone(),
            to: to.to_owned(),
            replaces: None,
        }));
        if !self.changes.is_empty() {
            self.state = FindingState::Apply;
        }
        self
    }

    /// To be changed by an administrator.
    pub(super) fn by_hand(mut self, remedy: impl Into<String>) -> Self {
        self.state = FindingState::ByHand;
        self.remedy = Some(remedy.into());
        self
    }

    /// A property of the hardware.
    pub(super) fn hardware(mut self, remedy: impl Into<String>) -> Self {
        self.state = FindingState::Hardware;
        self.remedy = Some(remedy.into());
        self
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = match self.state {
            FindingState::AsWanted => "ok",
            FindingState::Hardware => "note",
            FindingState::Apply => "apply",
            FindingState::ByHand => "hand",
        };
        let Check { check, why, notes } = self.check;
        let device = self.device.as_ref().map(|d| format!(" of {d}")).unwrap_or_default();
        writeln!(
            f,
            "{mark:<6} {check}{device}: {}; wanted: {}",
            self.present, self.wanted
        )?;
        writeln!(f, "       {}: {why} ({notes})", self.path)?;
        if let Some(remedy) = &self.remedy {
            writeln!(f, "       → {remedy}")?;
        }
        Ok(())
    }
}
