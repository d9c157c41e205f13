//! [`Machine`], the state of the emulated hardware during a launch.
//!
//! The submodules implement the device operations as methods of [`Machine`], which act on behalf of the
//! thread [`Machine::current`]. A method returns [`Flow::Wait`] if that thread must be suspended. The
//! operation that ends the wait makes the thread ready again.

mod access;
mod atomic;
mod barrier;
mod bulk;
mod cluster;
mod copy;
mod exit;
mod mbarrier;
mod order;
mod queue;
mod stuck;
mod warp;

pub(crate) use access::Space;
pub(crate) use barrier::Reduction;
pub(crate) use queue::Step;
pub(crate) use warp::Collective;

use crate::clock::{Tid, View};
use crate::fault::{Fault, Place, Rule, ThreadId};
use crate::launch::{Launch, Mutation, Options};
use crate::memory::Memory;
use crate::schedule::{Ranking, Rng};
use crate::shadow::Accessor;
use crate::shared::Shared;
use crate::site::{Op, Site};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

/// The result of an operation, or the fault that stops the launch.
pub(crate) type Outcome<T> = Result<T, Box<Fault>>;

/// Whether a thread continues after an operation, or is suspended until the scheduler resumes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Go,
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    NotStarted,
    Ready,
    Waiting,
    Exited,
}

/// The state of one GPU thread.
#[derive(Debug)]
pub(crate) struct Thread {
    pub(crate) state: State,
    /// The number of releases that the thread has made, plus 1. See [`crate::clock`].
    pub(crate) clock: u32,
    pub(crate) view: Rc<View>,
    /// The operation that the thread is executing.
    pub(crate) site: Site,
    /// The result of the last operation that could make the thread wait.
    pub(crate) result: u64,
    /// The releases and pending acquires of the thread's fences.
    order: order::Ordering,
    /// The phase of the cluster barrier that the thread has arrived at but not yet waited for.
    cluster_phase: Option<u64>,
    /// The number of consecutive polls that changed nothing. See [`Machine::record_poll`].
    spins: u32,
    /// The last value that the thread read from `%clock`.
    cycles: u32,
    in_flight: copy::InFlight,
}

impl Thread {
    /// Returns the race detector's description of this thread, whose index in the grid is `tid`.
    #[inline]
    fn accessor(&self, tid: Tid, launch: Launch) -> Accessor<'_> {
        let Launch { threads, cluster_width, .. } = launch;
        Accessor { tid, clock: self.clock, site: self.site, view: &self.view, threads, cluster_width }
    }
}

/// The state of a running block.
#[derive(Debug)]
pub(crate) struct Block {
    live: u32,
    pub(crate) shared: Shared,
    barrier: barrier::Barrier,
    warps: Vec<warp::Warp>,
    mbarriers: BTreeMap<u32, mbarrier::Mbarrier>,
    /// For each thread of another block, the clock and site of its last access to this block's shared memory.
    visits: HashMap<Tid, (u32, Site)>,
}

/// Whether a block is running, with its state if it is.
#[derive(Debug)]
pub(crate) enum BlockState {
    NotStarted,
    Running(Box<Block>),
    Exited,
}

/// Statistics of a completed launch, and the sites that a [`Mutation`] can change.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of operations that all threads executed.
    pub operations: u64,
    /// The number of times that the scheduler resumed a thread.
    pub switches: u64,
    /// The sites of the synchronising operations that were executed, such as barriers and fences.
    pub sites: BTreeSet<Site>,
    /// The sites of the executed atomic operations whose scope is wider than a block.
    pub scoped: BTreeSet<Site>,
}

/// All state of a launch: its threads, blocks, memory and scheduler.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) launch: Launch,
    pub(crate) options: Options,
    pub(crate) memory: Memory,
    /// The thread that is running, on whose behalf the methods act.
    pub(crate) current: Tid,
    pub(crate) threads: Vec<Thread>,
    pub(crate) slots: Vec<BlockState>,
    pub(crate) fault: Option<Box<Fault>>,
    pub(crate) report: Report,
    queue: queue::Queue,
    clusters: BTreeMap<u32, cluster::ClusterBarrier>,
    copies: Vec<bulk::Copy>,
    /// The releases that atomic writes have attached to memory locations.
    released: order::Released,
    /// A cache of the last join: its two input views and its result.
    joined: Option<(Rc<View>, Rc<View>, Rc<View>)>,
    rng: Rng,
    /// The average number of operations between thread switches.
    switch_interval: u32,
    /// A counter that gives unique ids to bulk copies and mbarriers.
    serial: u64,
    /// The number of operations since the launch last made progress.
    idle: u64,
    /// The sites that are already in `report`, in a form that is cheap to compare.
    seen: Vec<(Op, usize, u32)>,
    /// The average number of accesses to a changing input between its changes, or 0 if no input changes.
    change_interval: u32,
}

impl Machine {
    #[track_caller]
    pub(crate) fn new(launch: Launch, options: Options, memory: Memory) -> Self {
        let mut rng = Rng::new(options.schedule.seed);
        let ranking = Ranking::new(options.schedule, launch.threads, launch.cluster_width);
        let switch_interval = [1, 2, 4, 16, 64][rng.below(5) as usize];
        let change_interval = if memory.changes() { [1, 10, 100, 1000][rng.below(4) as usize] } else { 0 };
        let start = Site::here(Op::Start);
        let view = Rc::new(View::default());
        let thread = |_| Thread {
            state: State::NotStarted,
            clock: 1,
            view: view.clone(),
            site: start,
            result: 0,
            order: order::Ordering::default(),
            cluster_phase: None,
            spins: 0,
            cycles: 0,
            in_flight: copy::InFlight::default(),
        };
        Self {
            threads: (0..launch.blocks * launch.threads).map(thread).collect(),
            slots: (0..launch.blocks).map(|_| BlockState::NotStarted).collect(),
            queue: queue::Queue::new(launch, &options, ranking, &mut rng),
            launch,
            options,
            memory,
            current: 0,
            fault: None,
            report: Report::default(),
            clusters: BTreeMap::new(),
            copies: Vec::new(),
            released: order::Released::default(),
            joined: None,
            rng,
            switch_interval,
            serial: 0,
            idle: 0,
            seen: Vec::new(),
            change_interval,
        }
    }

    /// Records that the current thread starts the operation at `site`. Returns whether the thread must first
    /// yield to the scheduler.
    #[inline]
    pub(crate) fn begin(&mut self, site: Site) -> bool {
        let current = self.current;
        self.threads[current as usize].site = site;
        self.report.operations += 1;
        self.idle += 1;
        let gives_way = self.queue.switches(current, self.switch_interval, &mut self.rng);
        if gives_way {
            self.queue.ready(current);
        }
        gives_way
    }

    /// Returns whether the launch's mutation removes the operation at `site`. Also adds the site to the
    /// report, if it is a synchronising operation.
    pub(crate) fn removed(&mut self, site: Site) -> bool {
        // By address first: comparing file names takes longer than most operations.
        let address = (site.op, std::ptr::from_ref(site.at).addr(), site.line);
        if site.op.orders() && !self.seen.contains(&address) {
            self.seen.push(address);
            self.report.sites.insert(site);
        }
        match self.options.mutation {
            // `cluster::sync` is two operations at one place.
            Some(Mutation::Remove(out)) => {
                out.line == site.line
                    && out.op.pair() == site.op.pair()
                    && (site.line > 0 || out.at == site.at)
            }
            _ => false,
        }
    }

    #[inline]
    pub(crate) fn current_thread(&mut self) -> &mut Thread {
        &mut self.threads[self.current as usize]
    }

    pub(crate) const fn block_of(&self, tid: Tid) -> u32 {
        tid / self.launch.threads
    }

    pub(crate) const fn thread_id(&self, tid: Tid) -> ThreadId {
        let index = tid % self.launch.threads;
        ThreadId { block: tid / self.launch.threads, warp: index / 32, lane: index % 32 }
    }

    /// Returns the state of the current thread's block.
    fn own_block(&mut self) -> &mut Block {
        let block = self.block_of(self.current);
        match &mut self.slots[block as usize] {
            BlockState::Running(block) => block,
            other => unreachable!("a thread of block {block} runs while the block is {other:?}"),
        }
    }

    /// Returns the race detector's description of the current thread.
    #[inline]
    fn accessor(&self) -> Accessor<'_> {
        self.threads[self.current as usize].accessor(self.current, self.launch)
    }

    /// Creates a fault for the current thread's operation.
    #[cold]
    pub(crate) fn fault(&self, rule: Rule, detail: impl Into<String>) -> Box<Fault> {
        Box::new(Fault {
            rule,
            thread: self.thread_id(self.current),
            site: self.threads[self.current as usize].site,
            place: None,
            other: None,
            detail: detail.into(),
            schedule: self.options.schedule,
        })
    }

    /// Creates a fault for the current thread's access to `place`.
    #[cold]
    fn fault_at(&self, rule: Rule, place: Place, detail: impl Into<String>) -> Box<Fault> {
        let mut fault = self.fault(rule, detail);
        fault.place = Some(place);
        fault
    }

    /// Makes the waiting thread `tid` ready. `result` is the result of the operation that it waited in.
    fn wake(&mut self, tid: Tid, result: u64) {
        let thread = &mut self.threads[tid as usize];
        thread.result = result;
        thread.state = State::Ready;
        thread.spins = 0;
        self.idle = 0;
        self.queue.stop_spinning(tid);
        self.queue.ready(tid);
    }
}
