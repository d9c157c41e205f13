//! The kernel for ordinary calls with float keys, and for the calls that inference servers make. It supports
//! lengths in device memory, *options* such as a mask or a page table, and `k` up to 4,096.
//!
//! A call with few rows spends its time on barriers, on dependent loads and on the instructions of a single
//! block, so the kernel minimises all three.
//!
//! A *job* is a block's work on one row. A block runs its [jobs](assign) one after another. For each job it
//! tries the [`fast`] path first, and falls back to the [`general`] path if the fast path gives up. Most
//! other modules in this folder are helpers for both paths. [`memory`] says who owns each part of shared
//! memory. In a *divided* launch, several blocks may share a row without being a cluster. Such a launch uses
//! a separate kernel, [`divided`].
//!
//! Items are always ordered by key and then by [tie-break preference](crate::primitives::ties), so the steps
//! are the same whether or not the call asks for deterministic ties.
//!
//! The kernel is compiled in two versions, or *forms*, which differ only in the last step of each path. The
//! *ascending form* writes the items in index order. The other form writes them sorted by key, or in
//! whichever order is fastest.
//!
//! Two rules apply throughout the code:
//!
//! * One warp computes the values that are the same for all warps, and leaves them in shared memory. This
//!   saves time, because an SM issues at most four warp instructions per cycle, so an instruction that all 32
//!   warps of a block execute takes eight cycles.
//! * A value that lives across a branch is always fully initialised, so it is not an `Option` or an enum with
//!   fields. If a part of it could be undefined, the assembler would reserve that part's registers for the
//!   whole loop over the jobs.
//!
//! If the keys change while the kernel runs, or the lengths change during a divided launch, the result is
//! arbitrary, but every loop terminates and no access is out of bounds.
//!
//! | term | meaning |
//! | --- | --- |
//! | group | the block or the cluster that works on a row |
//! | leader | the block of rank 0 in a group, which combines the group's results |
//! | peers | the other blocks of a block's cluster |
//! | split row | a row that several blocks of a divided launch share; see [`split`] |
//! | slab | the part of the workspace in which the blocks of a split row collect their candidates |
//! | last block | the block of a split row that finishes last, and selects from the slab |
//! | splitter | the histogram bucket that contains the k-th key |
//! | winners | the items of the splitter that are selected |
//! | compiler | rustc, which emits PTX. [`opaque`](crate::arch::opaque) hides a value from its optimiser |
//! | assembler | ptxas, which turns the PTX into machine code and allocates the registers |

mod assign;
mod bucket_search;
pub mod divided;
mod extent;
mod fast;
mod general;
mod group;
mod index_order;
mod keys;
mod memory;
mod non_uniform;
mod rank;
mod ring;
mod sample_runs;
mod split;

use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use crate::primitives::rematerialize::{lane, thread_index};
use cluster_topk_abi::params::{FastPathFlags, ServingParams};
use extent::RowExtent;
use memory::{JobQueue, RowJob, RowReader, ServingBlockMemory};

/// Whether this build is the ascending form of the kernel, which writes the items in index order.
const IS_ASCENDING: bool = cfg!(feature = "ascending");

/// What a block must do next for its current job. The module [`divided`] adds three more values.
///
/// This is a `u32` rather than an `enum`, because the compiler would test an `enum` with more instructions.
#[derive(Clone, Copy, PartialEq, Eq)]
struct JobOutcome(u32);

impl JobOutcome {
    /// The block has finished its work on the row.
    const DONE: Self = Self(0);
    /// The fast path cannot handle the row, so the general path must.
    const USE_GENERAL_PATH: Self = Self(1);
    /// The fast path has not tried the row yet.
    const TRY_FAST_PATH: Self = Self(2);
    /// The block is the leader, and has gathered the items of its group. It must still sort and write them.
    const SORT_GATHERED_ITEMS: Self = Self(3);
}

/// Selects from the rows that the launch assigns to this block, or to its cluster.
///
/// # Safety
///
/// The kernel must be launched as the planner specifies: with blocks of `THREADS` threads, in clusters only
/// if `IN_CLUSTER`, and with the shared memory that
/// [`ServingMemory`](cluster_topk_abi::policy::ServingMemory) describes. `parameter` must describe live
/// device memory, and the launch must not be divided.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(parameter: Parameter<ServingParams>) {
    let memory = &mut ServingBlockMemory::new();
    // Try the cheapest case first: a short row whose address follows from the block's index. If the row turns
    // out to be long, `loaded_extent` may keep its start and length for the next attempt.
    let (mut outcome, mut loaded_extent) = fast::select_direct::<K, THREADS, IN_CLUSTER>(parameter, memory);
    if outcome == JobOutcome::DONE {
        return;
    }
    // Each step reloads the parameter and the job, so that neither occupies registers during the other steps.
    // The generic argument `false` in the calls below is `IS_DIVIDED`.
    let is_assigned_by_length =
        || !IN_CLUSTER && parameter.get().fast_path.flags.contains(FastPathFlags::ASSIGNED_BY_LENGTH);
    // Returns the block's current job. If rows are assigned by length, the job comes from the queue.
    // Otherwise its row follows from the block's index, and has the given `extent`.
    let job = |jobs: &JobQueue, extent| {
        if is_assigned_by_length() {
            // No row is split in this kernel. Setting `reader` to a constant tells the compiler so.
            RowJob { reader: RowReader::SINGLE_BLOCK, ..jobs.current.load() }
        } else {
            RowJob::for_this_group::<THREADS, IN_CLUSTER>(extent)
        }
    };
    if is_assigned_by_length()
        && !assign::list_jobs::<THREADS, false>(&parameter.get(), &mut memory.jobs, &mut memory.split)
    {
        return;
    }
    loop {
        if outcome == JobOutcome::TRY_FAST_PATH {
            outcome = fast::select::<K, THREADS, IN_CLUSTER, false>(
                parameter,
                job(&memory.jobs, loaded_extent),
                memory,
            );
        }
        if !IS_ASCENDING && outcome == JobOutcome::SORT_GATHERED_ITEMS {
            fast::write_sorted::<K, THREADS, IN_CLUSTER>(
                parameter,
                &memory.sort_arguments,
                &mut memory.exchange,
            );
        } else if outcome != JobOutcome::DONE {
            let job = job(&memory.jobs, RowExtent::UNKNOWN);
            general::select::<K, THREADS, IN_CLUSTER, false>(
                parameter,
                job,
                JobOutcome::USE_GENERAL_PATH,
                memory,
            );
        }
        if !is_assigned_by_length() || !assign::next_job(&parameter.get(), &mut memory.jobs) {
            return;
        }
        (outcome, loaded_extent) = (JobOutcome::TRY_FAST_PATH, RowExtent::UNKNOWN);
    }
}
