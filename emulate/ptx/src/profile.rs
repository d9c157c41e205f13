//! Counts the instructions that a launch's warps execute, as a measure of work that needs no GPU.
//!
//! The count assumes that a warp's lanes execute an instruction together whenever they can. So a warp counts
//! each instruction as often as the lane that executes it most often. ptxas merges and moves instructions, so
//! the count on a GPU differs. [`CriticalPath`] separately measures what threads wait for.

use crate::Kernel;
use crate::path::CriticalPath;
use cluster_topk_emulate::device;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// What has been counted so far.
#[derive(Default)]
struct Counts {
    /// For a warp, by block and number, how often it has begun each basic block.
    warps: HashMap<(u32, u32), Vec<u32>>,
    read: BTreeMap<u64, u64>,
    read_by_blocks: BTreeMap<(u32, u64), u64>,
    in_flight: BTreeMap<u32, u64>,
    /// The depth of loads at each barrier.
    barriers: HashMap<Barrier, u32>,
    longest_path: [u32; 3],
}

/// Identifies one use of a barrier: whether it is a cluster barrier, the index of the cluster or block, and
/// its sequence number there.
type Barrier = (bool, u32, u32);

thread_local! {
    static COUNTS: RefCell<Option<Counts>> = const { RefCell::new(None) };
}

/// The work of one launch, as counted by [`profile`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The number of warps that ran.
    pub warps: usize,
    /// For each instruction, its line in the PTX and how often warps executed it.
    pub lines: Vec<(u32, u64)>,
    /// The maximum number of instructions that the warps of one block executed.
    pub busiest_block: u64,
    /// The number of bytes loaded from each global buffer, by the buffer's address.
    pub read: BTreeMap<u64, u64>,
    /// The maximum number of bytes that one block loaded from one global buffer.
    pub max_block_read: u64,
    /// The maximum number of bytes that one block's `cp.async` copies had in flight at a barrier.
    pub in_flight: u64,
    /// The maximum numbers of block barriers, cluster barriers and dependent global loads that any thread
    /// waited for.
    pub longest_path: [u32; 3],
    /// The stages whose first instruction any warp has executed.
    pub stages: BTreeSet<Box<str>>,
}

impl Profile {
    /// Returns the total number of instructions that all warps executed.
    #[must_use]
    pub fn instructions(&self) -> u64 {
        self.lines.iter().map(|(_, count)| count).sum()
    }
}

/// Calls `launch`, which must launch `kernel` on this CPU thread, and returns its result with the launch's
/// profile. `buffers` holds the start address of each global buffer.
pub fn profile<R>(kernel: &Kernel, buffers: &[u64], launch: impl FnOnce() -> R) -> (R, Profile) {
    COUNTS
        .set(Some(Counts { read: buffers.iter().map(|&buffer| (buffer, 0)).collect(), ..Counts::default() }));
    let result = launch();
    let Counts { warps, read, read_by_blocks, in_flight, longest_path, .. } =
        COUNTS.take().unwrap_or_default();
    let (mut lines, mut lens) = (Vec::new(), vec![0; kernel.basic_blocks + 1]);
    let (mut basic_block, mut total) = (0, 0);
    for instruction in &*kernel.code {
        if instruction.starts_block > 0 {
            basic_block = instruction.starts_block as usize;
            total = warps.values().map(|counts| u64::from(counts[basic_block])).sum();
        }
        lens[basic_block] += 1;
        lines.push((instruction.line, total));
    }
    let mut blocks = HashMap::<u32, u64>::new();
    for ((block, _), counts) in &warps {
        *blocks.entry(*block).or_default() +=
            counts.iter().zip(&lens).map(|(&count, len)| u64::from(count) * len).sum::<u64>();
    }
    let busiest_block = blocks.into_values().max().unwrap_or(0);
    let max_block_read = read_by_blocks.into_values().max().unwrap_or(0);
    let in_flight = in_flight.into_values().max().unwrap_or(0);
    let is_reached = |at: usize| lines.get(at).is_some_and(|&(_, count)| count > 0);
    let stages =
        kernel.stages.iter().filter(|(at, _)| is_reached(*at)).map(|(_, name)| name.clone()).collect();
    let warps = warps.len();
    (result, Profile { warps, lines, busiest_block, read, max_block_read, in_flight, longest_path, stages })
}

/// Returns whether a call of [`profile`] is in progress on this CPU thread.
pub(crate) fn is_on() -> bool {
    COUNTS.with_borrow(Option::is_some)
}

fn with<R: Default>(action: impl FnOnce(&mut Counts) -> R) -> R {
    COUNTS.with_borrow_mut(|counts| counts.as_mut().map(action).unwrap_or_default())
}

/// Adds a finished lane to the profile. `lane` holds how often it entered each basic block.
pub(crate) fn add_lane(lane: &[u32], path: &CriticalPath) {
    let warp = (device::block_index(), device::thread_index() / 32);
    let raise = |all: &mut [u32], own: &[u32]| {
        all.iter_mut().zip(own).for_each(|(most, count)| *most = (*most).max(*count))
    };
    with(|counts| {
        raise(counts.warps.entry(warp).or_insert_with(|| vec![0; lane.len()]), lane);
        *counts.in_flight.entry(warp.0).or_default() += u64::from(path.in_flight);
        raise(&mut counts.longest_path, &[path.block_barriers, path.cluster_barriers, path.loads]);
    });
}

/// Records that a thread has reached `barrier` with load depth `depth`, and returns the maximum depth there
/// so far.
pub(crate) fn max_depth_at(barrier: Barrier, depth: u32) -> u32 {
    with(|counts| {
        *counts.barriers.entry(barrier).and_modify(|most| *most = depth.max(*most)).or_insert(depth)
    })
}

/// Counts a load from global memory.
pub(crate) fn read(address: u64, bytes: u32) {
    with(|counts| {
        if let Some((buffer, read)) = counts.read.range_mut(..=address).next_back() {
            *counts.read_by_blocks.entry((device::block_index(), *buffer)).or_default() += u64::from(bytes);
            *read += u64::from(bytes);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Module;
    use cluster_topk_emulate::{Launch, Memory, Options, Schedule, launch};

    /// Lane `i` of each warp goes through the loop `i + 1` times, so the warp does so 32 times.
    #[test]
    fn a_warp_executes_what_one_of_its_lanes_does() {
        let module = Module::parse(
            "
.visible .entry loops(.param .align 8 .b8 loops_param_0[8])
{
    .reg .pred %p<2>;
    .reg .b32 %r<2>;
    mov.u32 %r1, %laneid;
$L_1:
    setp.eq.b32 %p1, %r1, 0;
    add.s32 %r1, %r1, -1;
    @!%p1 bra $L_1;
    ret;
}",
        );
        let module = module.expect("it is PTX");
        let kernel = module.kernel("loops").expect("it is there");
        let shape = Launch { blocks: 2, threads: 64, cluster_width: 1, shared_bytes: 0 };
        let run = {
            let kernel = kernel.clone();
            move || kernel.run(&[0; 8])
        };
        let options = Options::new(Schedule::nth(0));
        let (result, profile) = profile(kernel, &[], || launch(&mut Memory::new(), shape, options, run));
        assert!(result.is_ok());
        assert_eq!(profile.warps, 4);
        assert_eq!(profile.instructions(), 4 * (1 + 3 * 32 + 1));
        assert_eq!(profile.busiest_block, profile.instructions() / 2);
        assert_eq!(profile.lines[1], (8, 4 * 32));
    }
}
