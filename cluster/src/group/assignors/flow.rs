//! Maximum flow by Dinic's algorithm. It takes the shortest paths first, so it changes an existing
//! flow, which is the previous assignment, as little as it can.

/// The capacity of an edge without a limit.
pub(super) const UNLIMITED: usize = u32::MAX as usize;

/// Distance of a node that takes no part.
const OUTSIDE: usize = usize::MAX;
/// Distance of a node that no source reaches.
const UNREACHED: usize = usize::MAX - 1;

/// One direction of an edge. The other one is at the index with the lowest bit flipped.
#[derive(Clone, Copy)]
struct Direction {
    to: u32,
    room: u32,
}

pub(super) struct Network {
    /// The supply of each node; negative for a demand.
    pub surplus: Vec<i64>,
    directions: Vec<Direction>,
    outgoing: Vec<Vec<u32>>,
    distance: Vec<usize>,
    /// For each node, how many of its outgoing directions lead to no sink in this round.
    tried: Vec<usize>,
}

impl Network {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            surplus: vec![0; nodes],
            directions: Vec::new(),
            outgoing: vec![Vec::new(); nodes],
            distance: vec![OUTSIDE; nodes],
            tried: vec![0; nodes],
        }
    }

    /// Adds an edge that already carries `flow`. Edges are numbered from 0.
    pub(super) fn connect(&mut self, from: usize, to: usize, capacity: usize, flow: usize) -> usize {
        for (from, to, room) in [(from, to, capacity - flow), (to, from, flow)] {
            self.outgoing[from].push(self.directions.len() as u32);
            let (to, room) = (to as u32, room as u32);
            self.directions.push(Direction { to, room });
        }
        self.directions.len() / 2 - 1
    }

    pub(super) fn flow(&self, edge: usize) -> usize {
        self.directions[2 * edge + 1].room as usize
    }

    /// Moves as much surplus of `sources` as possible to nodes that can take it, along paths within
    /// `nodes`. Returns the nodes that the remaining surplus reaches, and the others.
    pub(super) fn settle(&mut self, sources: &[usize], nodes: &[usize]) -> (Vec<usize>, Vec<usize>) {
        while let Some(length) = self.measure(sources, nodes) {
            for &source in sources {
                while self.surplus[source] > 0 && self.augment(source, length) {}
            }
        }
        let sides = nodes.iter().partition(|node| self.distance[**node] != UNREACHED);
        nodes.iter().for_each(|node| self.distance[*node] = OUTSIDE);
        sides
    }

    /// Finds distances from the sources. Returns that of the nearest sink, if there is one.
    fn measure(&mut self, sources: &[usize], nodes: &[usize]) -> Option<usize> {
        for &node in nodes {
            (self.distance[node], self.tried[node]) = (UNREACHED, 0);
        }
        let mut queue: Vec<usize> = sources.iter().copied().filter(|n| self.surplus[*n] > 0).collect();
        queue.iter().for_each(|node| self.distance[*node] = 0);
        let mut next = 0;
        while let Some(&node) = queue.get(next) {
            if self.surplus[node] < 0 {
                return Some(self.distance[node]);
            }
            for &index in &self.outgoing[node] {
                let Direction { to, room } = self.directions[index as usize];
                if room > 0 && self.distance[to as usize] == UNREACHED {
                    self.distance[to as usize] = self.distance[node] + 1;
                    queue.push(to as usize);
                }
            }
            next += 1;
        }
        None
    }

    /// Moves surplus along one path of this length; false if there is none left.
    fn augment(&mut self, source: usize, length: usize) -> bool {
        let mut path: Vec<usize> = Vec::new();
        let mut node = source;
        while self.surplus[node] >= 0 {
            let untried = self.outgoing[node].get(self.tried[node]);
            if let Some(&index) = untried.filter(|_| path.len() < length) {
                let Direction { to, room } = self.directions[index as usize];
                if room > 0 && self.distance[to as usize] == path.len() + 1 {
                    path.push(index as usize);
                    node = to as usize;
                } else {
                    self.tried[node] += 1;
                }
            } else if let Some(index) = path.pop() {
                node = self.directions[index ^ 1].to as usize;
                self.tried[node] += 1;
            } else {
                return false;
            }
        }
        let rooms = path.iter().map(|index| i64::from(self.directions[*index].room));
        let amount = rooms.fold(self.surplus[source].min(-self.surplus[node]), i64::min);
        for index in path {
            self.directions[index].room -= amount as u32;
            self.directions[index ^ 1].room += amount as u32;
        }
        self.surplus[source] -= amount;
        self.surplus[node] += amount;
        true
    }
}
