//! Values at fixed indexes. Copies are cheap, and may go to another thread ([`CowVec`]).

use crate::collections::cow_vec::CowVec;

/// Values by index; a value keeps its index until it is removed.
#[derive(Clone, Debug)]
pub(crate) struct Slab<T> {
    values: CowVec<Option<T>>,
    free: Vec<usize>,
}

/// The values of a slab at one time.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot<T>(CowVec<Option<T>>);

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self {
            values: CowVec::default(),
            free: Vec::new(),
        }
    }
}

impl<T> Snapshot<T> {
    /// Number of values, removed ones included.
    #[must_use]
    pub(crate) fn slots(&self) -> usize {
        self.0.len()
    }

    /// The values, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten()
    }
}

impl<T: Clone> Slab<T> {
    /// Adds a value, and returns its index.
    pub(crate) fn insert(&mut self, value: T) -> usize {
        if let Some(index) = self.free.pop()
            && let Some(slot) = self.values.get_mut(index)
        {
            *slot = Some(value);
            return index;
        }
        self.values.push(Some(value));
        self.values.len() - 1
    }

    /// The value at an index.
    #[must_use]
    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        self.values.get(index)?.as_ref()
    }

    /// The value at an index, mutably.
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.get(index)?;
        self.values.get_mut(index)?.as_mut()
    }

    /// Removes a value.
    pub(crate) fn remove(&mut self, index: usize) -> Option<T> {
        self.get(index)?;
        self.free.push(index);
        self.values.get_mut(index)?.take()
    }

    /// The values, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.values.iter().flatten()
    }

    /// The values as they are now.
    #[must_use]
    pub(crate) fn snapshot(&self) -> Snapshot<T> {
        Snapshot(self.values.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum SlabAction {
        Insert,
        Change(usize),
        Remove(usize),
        Snapshot,
    }

    fn steps() -> impl Strategy<Value = Vec<SlabAction>> {
        let step = prop_oneof![
            6 => Just(SlabAction::Insert),
            3 => (0..300_usize).prop_map(SlabAction::Change),
            2 => (0..300_usize).prop_map(SlabAction::Remove),
            1 => Just(SlabAction::Snapshot),
        ];
        prop::collection::vec(step, 1..600)
    }

    proptest! {
        /// Compared with a map by index.
        #[test]
        fn values_keep_their_index_and_snapshots_their_values(steps in steps()) {
            let mut slab = Slab::default();
            let mut model: BTreeMap<usize, usize> = BTreeMap::new();
            let mut taken = Vec::new();
            for (n, step) in steps.into_iter().enumerate() {
                match step {
                    SlabAction::Insert => {
                        let index = slab.insert(n);
                        prop_assert!(model.insert(index, n).is_none(), "index {} is taken", index);
                    }
                    SlabAction::Change(index) => {
                        prop_assert_eq!(slab.get(index), model.get(&index));
                        if let Some(value) = slab.get_mut(index) {
                            *value = n;
                            model.insert(index, n);
                        }
                    }
                    SlabAction::Remove(index) => prop_assert_eq!(slab.remove(index), model.remove(&index)),
                    SlabAction::Snapshot => taken.push((slab.snapshot(), model.clone())),
                }
            }
            taken.push((slab.snapshot(), model));
            for (snapshot, model) in taken {
                prop_assert!(snapshot.iter().eq(model.values()));
            }
        }
    }
}
