//! The scheduler, which tracks the runnable threads and decides which block starts or which thread runs next.

use super::{Block, BlockState, Machine, Outcome, State};
use crate::clock::Tid;
use crate::fault::Rule;
use crate::launch::{Launch, Options};
use crate::schedule::{Mode, Ranking, Rng};
use crate::shared::Shared;
use std::collections::{HashMap, VecDeque};

/// A thread counts as spinning after more than this many consecutive polls.
const SPINNING: u32 = 8;
/// The scheduler normally keeps at most this many threads live, but always admits one whole cluster.
const RESIDENT_THREADS: u32 = 2048;

/// What the scheduler does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Start the block with this index, by creating its fibers.
    Start(u32),
    /// Resume this thread.
    Run(Tid),
    /// All threads have exited.
    Done,
}

/// The threads that are ready to run, and the blocks that have not started.
#[derive(Debug)]
pub(super) struct Queue {
    mode: Mode,
    ranking: Ranking,
    launch: Launch,
    /// The ready threads by priority: normal, deferred by the schedule's mode, and spinning.
    classes: [VecDeque<Tid>; 3],
    spinning: Vec<bool>,
    /// The clusters that have not been admitted yet, in reverse order.
    clusters: Vec<u32>,
    /// The number of further clusters that may be admitted now.
    room: u32,
    /// The number of additional clusters that the GPU could hold. Live threads cost memory, so these clusters
    /// are admitted only once a thread reads the clock.
    spare_room: u32,
    /// Blocks of admitted clusters that have not started.
    startable: VecDeque<u32>,
}

impl Queue {
    pub(super) fn new(launch: Launch, options: &Options, ranking: Ranking, rng: &mut Rng) -> Self {
        let count = launch.blocks / launch.cluster_width;
        let mut clusters: Vec<u32> = (0..count).rev().collect();
        // Mostly in order, as the hardware does it, never to be relied on.
        if rng.one_in(2) {
            for i in (1..clusters.len()).rev() {
                clusters.swap(i, rng.below(i as u32 + 1) as usize);
            }
        }
        let fit = (RESIDENT_THREADS / (launch.threads * launch.cluster_width)).max(1);
        let most = (options.resident_blocks / launch.cluster_width).min(count).max(1);
        let room = most.min(1 + rng.below(fit));
        Self {
            mode: options.schedule.mode,
            ranking,
            launch,
            classes: Default::default(),
            spinning: vec![false; (launch.blocks * launch.threads) as usize],
            clusters,
            room,
            spare_room: most - room,
            startable: VecDeque::new(),
        }
    }

    /// Returns whether the schedule is round-robin, which switches threads at every operation.
    pub(super) const fn takes_turns(&self) -> bool {
        matches!(self.mode, Mode::RoundRobin)
    }

    /// Decides whether thread `tid` yields although it could continue. Most modes do so once in `interval`
    /// operations, on average.
    #[inline]
    pub(super) fn switches(&self, tid: Tid, interval: u32, rng: &mut Rng) -> bool {
        match self.mode {
            Mode::RoundRobin => true,
            // A loop that never ends must come back to the scheduler, too.
            Mode::WarpByWarp => self.spinning[tid as usize] || rng.one_in(1 << 12),
            _ => rng.one_in(interval),
        }
    }

    pub(super) const fn cluster_ended(&mut self) {
        self.room += 1;
    }

    fn use_spare_room(&mut self) {
        self.room += std::mem::take(&mut self.spare_room);
    }

    /// A thread does not spin any more.
    pub(super) fn stop_spinning(&mut self, tid: Tid) {
        self.spinning[tid as usize] = false;
    }

    pub(super) fn ready(&mut self, tid: Tid) {
        let class = if self.spinning[tid as usize] {
            2
        } else {
            usize::from(self.ranking.defers(tid / self.launch.threads, tid % self.launch.threads))
        };
        self.classes[class].push_back(tid);
    }

    fn admit(&mut self) {
        while self.room > 0
            && let Some(cluster) = self.clusters.pop()
        {
            self.room -= 1;
            let width = self.launch.cluster_width;
            self.startable.extend(cluster * width..(cluster + 1) * width);
        }
    }

    fn next(&mut self, rng: &mut Rng) -> Option<Step> {
        self.admit();
        let idle = self.classes[0].is_empty() && self.classes[1].is_empty();
        if !self.startable.is_empty() {
            let at = if self.takes_turns() { 0 } else { rng.below(self.startable.len() as u32) as usize };
            let at = (0..self.startable.len())
                .map(|i| (at + i) % self.startable.len())
                .find(|i| !self.ranking.defers_block(self.startable[*i]))
                .unwrap_or(at);
            let block = self.startable[at];
            // Spinners are no reason to wait: they may spin for this block.
            if idle || (rng.one_in(4) && !self.ranking.defers_block(block)) {
                return self.startable.remove(at).map(Step::Start);
            }
        }
        // Spinners look again now and then, since what they wait for may be there; the deferred wait.
        let out_of_turn = rng.one_in(64);
        let order = if out_of_turn { [2, 0, 1] } else { [0, 1, 2] };
        let class = order.into_iter().find(|class| !self.classes[*class].is_empty())?;
        let (spins, class) = (class == 2, &mut self.classes[class]);
        let tid = match self.mode {
            Mode::RoundRobin => class.pop_front(),
            Mode::WarpByWarp if !spins => class.pop_back(),
            _ => class.swap_remove_back(rng.below(class.len() as u32) as usize),
        };
        tid.map(Step::Run)
    }
}

impl Machine {
    /// Chooses the next step, and updates the state as if that step had begun.
    ///
    /// # Errors
    ///
    /// Fails if the launch is deadlocked, makes no progress or has exceeded its limit on operations.
    pub(crate) fn next(&mut self) -> Outcome<Step> {
        if self.idle > self.options.patience || self.report.operations > self.options.max_operations {
            return Err(self.no_progress());
        }
        if !self.copies.is_empty() && self.rng.one_in(8) {
            self.land_one_piece()?;
        }
        loop {
            match self.queue.next(&mut self.rng) {
                Some(Step::Start(block)) => {
                    self.start_block(block);
                    return Ok(Step::Start(block));
                }
                Some(Step::Run(tid)) => {
                    self.current = tid;
                    self.report.switches += 1;
                    return Ok(Step::Run(tid));
                }
                _ if !self.copies.is_empty() => self.land_one_piece()?,
                _ if self.threads.iter().all(|thread| thread.state == State::Exited) => {
                    return Ok(Step::Done);
                }
                _ => return Err(self.deadlock_fault()),
            }
        }
    }

    fn start_block(&mut self, index: u32) {
        let Launch { threads, shared_bytes, .. } = self.launch;
        self.idle = 0;
        self.slots[index as usize] = BlockState::Running(Box::new(Block {
            live: threads,
            shared: Shared::new(shared_bytes),
            barrier: Default::default(),
            warps: (0..threads.div_ceil(32)).map(|_| Default::default()).collect(),
            mbarriers: Default::default(),
            visits: HashMap::new(),
        }));
        for tid in index * threads..(index + 1) * threads {
            self.threads[tid as usize].state = State::Ready;
            self.queue.ready(tid);
        }
    }

    /// Updates the current thread's count of consecutive polls, by which the scheduler detects spinning.
    /// `is_poll` says that the last operation read memory without changing it. Any other operation resets the
    /// count.
    pub(super) fn record_poll(&mut self, is_poll: bool) {
        let current = self.current as usize;
        let spins = if is_poll { self.threads[current].spins.saturating_add(1) } else { 0 };
        self.threads[current].spins = spins;
        self.queue.spinning[current] = spins > SPINNING;
    }

    /// Advances the current thread's cycle counter and returns it. A thread that reads the counter may give
    /// up waiting for other blocks, so from now on as many blocks start as the GPU can hold.
    pub(crate) fn read_clock(&mut self, elapsed: u32) -> u32 {
        self.queue.use_spare_room();
        let clock = &mut self.threads[self.current as usize].cycles;
        *clock = clock.wrapping_add(elapsed);
        *clock
    }

    /// Records that something has changed that a spinning thread may be waiting for.
    pub(super) const fn record_progress(&mut self) {
        self.idle = 0;
    }

    fn no_progress(&self) -> Box<crate::fault::Fault> {
        let Options { patience, max_operations, .. } = self.options;
        let live = self.threads.iter().filter(|t| matches!(t.state, State::Ready | State::Waiting)).count();
        if self.idle > patience && !self.queue.clusters.is_empty() {
            let late = self.queue.clusters.len() as u32 * self.launch.cluster_width;
            return self.fault(
                Rule::NotResident,
                format!("{live} threads wait, and {late} blocks have not started"),
            );
        }
        let detail = if self.idle > patience {
            format!("{live} threads are live, and of the last {} operations none changed anything", self.idle)
        } else {
            format!("{live} threads are live, and the launch took more than {max_operations} operations")
        };
        self.fault(Rule::NoProgress, detail)
    }
}
