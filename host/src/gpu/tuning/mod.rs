//! Autotuning, which chooses launches by timing them on your GPU instead of relying on the planner's
//! estimates.
//!
//! [`Request::tune`](crate::Request::tune) times the launches that support a request, and returns a
//! [`Report`]. A [`Table`] stores the winner of each report for a whole *class* of similar calls. An engine
//! that [has the table](crate::Gpu::with_tuning) then uses the winner for every call in that class.
//!
//! ```no_run
//! use cluster_topk::{Gpu, prelude::*, tuning::Table};
//!
//! let gpu = Gpu::new(0)?;
//! let scores = gpu.stream().clone_htod(&vec![0.5f32; 64 * 131_072])?; // ideally, real scores
//! let mut best = gpu.stream().alloc_zeros::<u32>(64 * 2048)?;
//!
//! let report = max_indices(Segments::rows(&scores, 64, 131_072), 2048, &mut best).tune(&Env::gpu(gpu.clone()))?;
//! println!("{report}");
//! let mut table = Table::new();
//! table.insert(&report);
//! table.save("topk.json")?;
//!
//! // Use the table, in this process or in a later one.
//! let env = Env::gpu(gpu.with_tuning(&Table::load("topk.json")?));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Every launch satisfies the contract, so tuning never changes a result that the contract determines.
//!
//! # Classes
//!
//! Two calls are in the same class if they have the same key size, output order, kinds of options, kind of
//! lengths (known to the host, in device memory, or ragged), and [path](crate::plan::KernelPath) through the
//! serving kernel. Their number of rows, row length and `k` must also fall between the same consecutive
//! powers of two. The row length is the maximum length, or the mean for ragged segments.
//! [`SortedByIndex`](crate::requirement::SortedByIndex) counts as a separate output order, so tune with the
//! same environment that will make the real calls.
//!
//! As an exception, the row length is ignored if the lengths are in device memory, the segments are not
//! ragged, and no row can be longer than `k`, for `k` up to 4,096.
//!
//! A launch can only win if it is also no slower than the planner's choice at the ends of the class's ranges.
//! If no launch wins, the planner keeps choosing for that class.
//!
//! The winner is used for the whole class, whatever the actual lengths in device memory are. For example, a
//! CUDA graph that was captured for long contexts mostly gets short rows. Tune such a call once with long
//! rows and once with short rows, [combine the two reports](Report::and), and insert the result.
//!
//! # When an entry is ignored
//!
//! An entry only applies to the GPU model and the build of the kernels with which it was measured. It is also
//! ignored if its launch does not support the call, needs a larger workspace, or is affected by a
//! [limit on cooperative kernels](crate::Gpu::with_max_cooperative_multiprocessors). In these cases the
//! planner chooses the launch, and [`Plan::reason`](crate::Plan::reason) says why.

// The entry points are in `request.rs`. They call `measure`, which verifies and times the variants and
// returns a `Report`. A `Table` keeps the winner for each `CallClass`, and the modules `file` and `json`
// store it. `resolved` looks up an engine's calls in the table.
mod class;
mod file;
mod json;
mod measure;
mod report;
mod resolved;
mod table;

use class::{CallClass, CallSize};
pub use file::TableError;
use report::is_measurably_slower;
pub use report::{Outcome, Report, Trial};
#[doc(hidden)]
pub use resolved::TuningStatus;
pub(super) use resolved::{ResolvedTable, TableAdvice};
use table::EntryScope;
pub use table::Table;
