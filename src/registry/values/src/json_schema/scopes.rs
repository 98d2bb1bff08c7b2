//! What `$dynamicRef` and `$recursiveRef` mean depends on the way to them: the outermost resource
//! with such an anchor counts. So a schema is compiled once for each scope in which it is reached.

use std::collections::HashMap;

use indexmap::IndexMap;

use super::{
    addresses::{Addresses, Located, ResourceId},
    steps::{OutOfSteps, Steps},
};

/// An index of [`Scopes::anchors`].
pub(super) type ScopeId = usize;

/// The scope without anchors.
pub(super) const OUTERMOST: ScopeId = 0;
/// The steps of keeping one anchor of a scope, which takes about 60 bytes.
const ANCHOR_STEPS: usize = 4;

pub(super) struct Scopes<'a> {
    anchors: Vec<IndexMap<&'a str, Located<'a>>>,
    entered: HashMap<(ScopeId, ResourceId), ScopeId>,
}

impl<'a> Scopes<'a> {
    pub(super) fn new() -> Self {
        Self {
            anchors: vec![IndexMap::new()],
            entered: HashMap::new(),
        }
    }

    /// The scope within `resource`. It is `outer` unless the resource has further anchors.
    pub(super) fn enter(
        &mut self,
        outer: ScopeId,
        resource: ResourceId,
        addresses: &Addresses<'a>,
        steps: &mut Steps,
    ) -> Result<ScopeId, OutOfSteps> {
        let own = &addresses.resources[resource].dynamic_anchors;
        if own.is_empty() {
            return Ok(outer);
        }
        if let Some(inner) = self.entered.get(&(outer, resource)) {
            return Ok(*inner);
        }
        steps.spend(ANCHOR_STEPS * (own.len() + self.anchors[outer].len()))?;
        let mut anchors = own.clone();
        anchors.extend(&self.anchors[outer]);
        let mut inner = outer;
        if anchors.len() > self.anchors[outer].len() {
            inner = self.anchors.len();
            self.anchors.push(anchors);
        }
        self.entered.insert((outer, resource), inner);
        Ok(inner)
    }

    pub(super) fn find(&self, scope: ScopeId, anchor: &str) -> Option<Located<'a>> {
        self.anchors[scope].get(anchor).copied()
    }
}
