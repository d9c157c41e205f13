//! Schedules. A schedule consists of a mode and a seed, which together determine how a launch's threads
//! interleave.

use std::fmt;

/// How the scheduler picks among the threads that can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Picks a thread at random.
    Random,
    /// Runs the threads in turn, and switches at every operation.
    RoundRobin,
    /// One warp of every block runs only when nothing else can.
    StarveOneWarp,
    /// The first lane of every warp runs only when nothing else can.
    LeaderLast,
    /// One block of every cluster starts first and runs whenever it can. Without clusters, one of every three
    /// blocks does.
    OneBlockAhead,
    /// A thread runs until it waits, and then the most recently woken thread runs. That keeps a warp's state
    /// in the CPU's cache, and is several times as fast as the other modes.
    WarpByWarp,
}

impl Mode {
    /// The modes that may switch threads at any operation: all except [`Mode::WarpByWarp`].
    pub const ALL: [Self; 5] =
        [Self::Random, Self::RoundRobin, Self::StarveOneWarp, Self::LeaderLast, Self::OneBlockAhead];
}

/// A mode and a seed, which together reproduce an interleaving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Schedule {
    /// How threads are picked.
    pub mode: Mode,
    /// The seed for the scheduler's random choices.
    pub seed: u64,
}

impl Schedule {
    /// Returns a schedule with this seed, and a mode that depends on it, so that consecutive seeds cover all
    /// modes.
    ///
    /// The order of the modes rotates after each round. Otherwise a test that chooses among five requests by
    /// the same seed would run each under one mode only.
    #[must_use]
    pub const fn nth(seed: u64) -> Self {
        let modes = Mode::ALL.len() as u64;
        Self { mode: Mode::ALL[((seed % modes + seed / modes) % modes) as usize], seed }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "mode {:?}, seed {}", self.mode, self.seed)
    }
}

/// Hashes 64 bits with the SplitMix64 function.
pub(crate) const fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}

/// The random number generator for the scheduler's choices.
#[derive(Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(mix(seed))
    }

    const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        mix(self.0)
    }

    /// Returns a random number below `n`, which must not be 0.
    pub(crate) const fn below(&mut self, n: u32) -> u32 {
        // The bias is below 2^-32.
        (((self.next() >> 32) * n as u64) >> 32) as u32
    }

    /// Returns `true` with probability 1/`n`.
    pub(crate) const fn one_in(&mut self, n: u32) -> bool {
        n <= 1 || self.below(n) == 0
    }
}

/// Decides which threads and blocks a schedule's mode *defers*, that is, runs only when no others can run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ranking {
    schedule: Schedule,
    warps: u32,
    group: u32,
}

impl Ranking {
    pub(crate) const fn new(schedule: Schedule, threads: u32, cluster_width: u32) -> Self {
        let group = if cluster_width > 1 { cluster_width } else { 3 };
        Self { schedule, warps: threads.div_ceil(32), group }
    }

    /// Returns whether the mode defers thread `thread` of block `block`.
    pub(crate) const fn defers(self, block: u32, thread: u32) -> bool {
        match self.schedule.mode {
            Mode::Random | Mode::RoundRobin | Mode::WarpByWarp => false,
            Mode::StarveOneWarp => {
                thread / 32 == (mix(self.schedule.seed ^ block as u64) % self.warps as u64) as u32
            }
            Mode::LeaderLast => thread.is_multiple_of(32),
            Mode::OneBlockAhead => self.defers_block(block),
        }
    }

    /// Returns whether the mode delays the start of `block` until the running blocks cannot continue.
    pub(crate) const fn defers_block(self, block: u32) -> bool {
        let ahead = mix(self.schedule.seed ^ (block / self.group) as u64) % self.group as u64;
        matches!(self.schedule.mode, Mode::OneBlockAhead) && !((block % self.group) as u64 == ahead)
    }
}
