//! What the programs of the pipeline share: `feed` writes ticks, `aggregate` turns them into bars
//! exactly once, and `totals` adds up the bars.

use millrace_client::{Config, Value};

/// The topic of [`Tick`]s, keyed by symbol.
pub const TICKS: &str = "ticks";
/// The topic of [`Bar`]s, keyed by symbol.
pub const BARS: &str = "bars";

/// One trade.
#[derive(rkyv::Archive, rkyv::Serialize, Value)]
#[value(name = "examples.Tick")]
pub struct Tick {
    /// What was traded.
    pub symbol: String,
    /// The price of one share.
    pub cents: u64,
    /// How many shares were traded.
    pub shares: u32,
}

/// A summary of one symbol's trades.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Value)]
#[value(name = "examples.Bar")]
pub struct Bar {
    /// How many trades it covers.
    pub ticks: u64,
    /// The sum of their shares.
    pub shares: u64,
    /// The lowest price.
    pub low_cents: u64,
    /// The highest price.
    pub high_cents: u64,
}

impl Bar {
    /// The summary of no trades.
    pub const EMPTY: Self = Self { ticks: 0, shares: 0, low_cents: u64::MAX, high_cents: 0 };

    /// Adds the trades of another bar.
    pub fn add(&mut self, other: Self) {
        self.ticks += other.ticks;
        self.shares += other.shares;
        self.low_cents = self.low_cents.min(other.low_cents);
        self.high_cents = self.high_cents.max(other.high_cents);
    }
}

impl From<&ArchivedTick> for Bar {
    fn from(tick: &ArchivedTick) -> Self {
        Self {
            ticks: 1,
            shares: tick.shares.to_native().into(),
            low_cents: tick.cents.into(),
            high_cents: tick.cents.into(),
        }
    }
}

/// The cluster at `$BOOTSTRAP`, or the broker on this machine.
pub fn config() -> Config {
    Config::new(std::env::var("BOOTSTRAP").unwrap_or_else(|_| "127.0.0.1:9092".into()))
}
