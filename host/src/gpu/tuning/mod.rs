//! Choosing the launch by measuring it on the GPU at hand, in place of the planner's estimates.
//!
//! [`Request::tune`](crate::Request::tune) times the launches that can serve a request, and returns a
//! [`Report`]. A [`Table`] keeps the winners of such reports, each for a *class* of calls. An engine that
//! [has the table](crate::Gpu::with_tuning) takes the winner for every call of that class.
//!
//! ```no_run
//! use cluster_topk::{Gpu, prelude::*, tuning::Table};
//!
//! let gpu = Gpu::new(0)?;
//! let scores = gpu.stream().clone_htod(&vec![0.5f32; 64 * 131_072])?; // better: real ones
//! let mut best = gpu.stream().alloc_zeros::<u32>(64 * 2048)?;
//!
//! let report = max_indices(Segments::rows(&scores, 64, 131_072), 2048, &mut best).tune(&Env::gpu(gpu.clone()))?;
//! println!("{report}");
//! let mut table = Table::new();
//! table.insert(&report);
//! table.save("topk.json")?;
//!
//! // Here, or in a later process:
//! let env = Env::gpu(gpu.with_tuning(&Table::load("topk.json")?));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A class has one width of keys, order of the output, kind of options and path through the serving kernel;
//! and ranges of the rows, their length and `k`, each from one power of two to the next. A winner has been
//! no slower than the planner's choice at the ends of these ranges. Where nothing has won, the planner goes
//! on deciding. [`SortedByIndex`](crate::requirement::SortedByIndex) is an order of its own: tune with the
//! environment that will make the calls.
//!
//! A winner binds its class whatever the lengths on the device are. A graph for long contexts mostly gets
//! short rows, so tune such a call with long and with short rows, and insert [both reports](Report::and) as
//! one.
//!
//! An entry counts only on the same model of GPU with the same device code. Otherwise, or if its launch
//! cannot serve a call, lacks its workspace or is subject to a
//! [limit on cooperative kernels](crate::Gpu::with_max_cooperative_multiprocessors), the planner chooses,
//! and [`Plan::reason`](crate::Plan::reason) says so. Every launch keeps the contract, so a table changes no
//! result that the contract pins.

// `request.rs` has the entry points. They have `measure` check and time the variants, which gives a `report`.
// A `table` keeps the winner of each `class`, `file` and `json` store it, and `tuned` answers an engine's
// calls from it.
mod class;
mod file;
mod json;
mod measure;
mod report;
mod table;
mod tuned;

use class::{Class, Size};
pub use file::TableError;
use report::loses;
pub use report::{Outcome, Report, Trial};
use table::Scope;
pub use table::Table;
#[doc(hidden)]
pub use tuned::Status;
pub(super) use tuned::{Advice, Tuned};
