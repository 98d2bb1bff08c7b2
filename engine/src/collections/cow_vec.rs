//! A copy-on-write vector: copies share memory, in pages, until one of them is written to. A copy
//! of a hundred thousand values takes microseconds, and may go to another thread.

use std::{fmt, iter::FlatMap, ops::Index, slice, sync::Arc};

/// Values of a page: what the first write after a copy copies.
const PAGE: usize = 64;

/// A vector whose copies share pages.
#[derive(Clone)]
pub struct CowVec<T> {
    /// None is empty; all but the last are full.
    pages: Vec<Arc<Vec<T>>>,
}

type Page<'a, T> = fn(&'a Arc<Vec<T>>) -> slice::Iter<'a, T>;
/// The values of a [`CowVec`] in order.
pub type Iter<'a, T> = FlatMap<slice::Iter<'a, Arc<Vec<T>>>, slice::Iter<'a, T>, Page<'a, T>>;

impl<T> Default for CowVec<T> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<T> CowVec<T> {
    /// Number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        let last = self.pages.last().map_or(0, |page| page.len());
        self.pages.len().saturating_sub(1) * PAGE + last
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// The value at an index.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&T> {
        self.pages.get(index / PAGE)?.get(index % PAGE)
    }

    /// The values in order.
    pub fn iter(&self) -> Iter<'_, T> {
        self.pages.iter().flat_map(|page| page.iter())
    }
}

impl<T: Clone> CowVec<T> {
    /// Appends a value.
    pub fn push(&mut self, value: T) {
        match self.pages.last_mut().filter(|page| page.len() < PAGE) {
            Some(page) => Arc::make_mut(page).push(value),
            // Many vectors have one value: they take no memory for more.
            None => self.pages.push(Arc::new(vec![value])),
        }
    }

    /// The value at an index, to change it.
    pub fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.get(index)?;
        Arc::make_mut(&mut self.pages[index / PAGE]).get_mut(index % PAGE)
    }
}

impl<T> Index<usize> for CowVec<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        &self.pages[index / PAGE][index % PAGE]
    }
}

impl<'a, T> IntoIterator for &'a CowVec<T> {
    type Item = &'a T;
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T: Clone> Extend<T> for CowVec<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, values: I) {
        values.into_iter().for_each(|value| self.push(value));
    }
}

impl<T: Clone> FromIterator<T> for CowVec<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        let mut all = Self::default();
        all.extend(values);
        all
    }
}

impl<T: PartialEq> PartialEq for CowVec<T> {
    fn eq(&self, other: &Self) -> bool {
        self.pages == other.pages
    }
}

impl<T: Eq> Eq for CowVec<T> {}

impl<T: fmt::Debug> fmt::Debug for CowVec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum VecAction {
        Push,
        Change(usize),
        Copy,
    }

    fn steps() -> impl Strategy<Value = Vec<VecAction>> {
        let step = prop_oneof![
            8 => Just(VecAction::Push),
            3 => (0..300_usize).prop_map(VecAction::Change),
            1 => Just(VecAction::Copy),
        ];
        prop::collection::vec(step, 1..400)
    }

    proptest! {
        #[test]
        fn it_is_a_vector_and_copies_stay_as_they_were(steps in steps()) {
            let mut values = CowVec::default();
            let mut model = Vec::new();
            let mut copies = Vec::new();
            for (n, step) in steps.into_iter().enumerate() {
                match step {
                    VecAction::Push => {
                        values.push(n);
                        model.push(n);
                    }
                    VecAction::Change(index) => {
                        prop_assert_eq!(values.get(index), model.get(index));
                        if let Some(value) = values.get_mut(index) {
                            *value = n;
                            model[index] = n;
                        }
                    }
                    VecAction::Copy => copies.push((values.clone(), model.clone())),
                }
                prop_assert_eq!(values.len(), model.len());
                prop_assert_eq!(values.is_empty(), model.is_empty());
            }
            copies.push((values, model));
            for (copy, model) in copies {
                prop_assert!(copy.iter().eq(&model));
                prop_assert!(copy == model.into_iter().collect());
            }
        }
    }
}
