//! Names that occur more than once in a request. Their results could not be told apart, and changes
//! might contradict each other, so such a name gets one error, as in Kafka.

use std::{
    collections::{HashMap, HashSet},
    hash::Hash,
};

/// Occurrence of a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Named {
    /// The only one.
    Once,
    /// The first of several.
    First,
    /// A later one.
    Again,
}

/// Counts the names of a request, and classifies each in order.
pub(crate) struct Repeats<K>(HashMap<K, (usize, bool)>);

impl<K: Eq + Hash> Repeats<K> {
    /// Counts these names.
    pub(crate) fn among(names: impl Iterator<Item = K>) -> Self {
        let mut counts: HashMap<K, (usize, bool)> = HashMap::new();
        for name in names {
            counts.entry(name).or_default().0 += 1;
        }
        Self(counts)
    }

    /// Classifies the next name.
    pub(crate) fn next(&mut self, name: &K) -> Named {
        match self.0.get_mut(name) {
            Some((2.., seen)) => {
                if std::mem::replace(seen, true) {
                    Named::Again
                } else {
                    Named::First
                }
            }
            _ => Named::Once,
        }
    }
}

/// Removes repeated items; one result answers all of them.
pub(crate) fn leave_out<T, K: Eq + Hash>(named: &mut Vec<T>, name: impl Fn(&T) -> K) {
    let mut seen = HashSet::with_capacity(named.len());
    named.retain(|item| seen.insert(name(item)));
}

/// Keeps the last entry of each partition that a request names several times, as Kafka does, and
/// removes topics that have no partition left.
pub(crate) fn keep_last<T, P, K: Eq + Hash>(
    topics: &mut Vec<T>,
    partitions: impl for<'a> Fn(&'a mut T) -> &'a mut Vec<P>,
    name: impl Fn(&T, &P) -> K,
) {
    let mut seen = HashSet::with_capacity(topics.len());
    for topic in topics.iter_mut().rev() {
        let mut kept = std::mem::take(partitions(topic));
        kept.reverse();
        kept.retain(|partition| seen.insert(name(topic, partition)));
        kept.reverse();
        *partitions(topic) = kept;
    }
    topics.retain_mut(|topic| !partitions(topic).is_empty());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_told_from_what_is_named_once() {
        let names = ["a", "b", "a", "c", "a"];
        let mut repeats = Repeats::among(names.into_iter());
        let told = names.map(|name| repeats.next(&name));
        assert_eq!(
            told,
            [Named::First, Named::Once, Named::Again, Named::Once, Named::Again]
        );
    }

    #[test]
    fn the_last_of_several_counts() {
        let mut topics = vec![
            ("a", vec![(0, "first"), (1, "only"), (0, "second")]),
            ("b", vec![(0, "first")]),
            ("b", vec![(0, "second")]),
            ("a", vec![(0, "third"), (2, "only")]),
            ("c", vec![]),
        ];
        keep_last(&mut topics, |t| &mut t.1, |t, p| (t.0, p.0));
        let kept = [
            ("a", vec![(1, "only")]),
            ("b", vec![(0, "second")]),
            ("a", vec![(0, "third"), (2, "only")]),
        ];
        assert_eq!(topics, kept);
    }
}
