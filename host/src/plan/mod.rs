//! Execution plans, which show what a call would run and why.

use crate::key::{Direction, KeyType};
use crate::requirement::Contract;
use core::fmt;

mod code;
mod estimates;
mod gpu;
mod path;
#[cfg(feature = "serde")]
mod serialize;

pub use crate::error::Fallback;
pub use cluster_topk_abi::plan::{Waves, WidthReason};
pub use cluster_topk_abi::selector::Backend;
pub use code::KernelCode;
pub(crate) use estimates::Estimates;
pub use gpu::{ClusterPlan, GpuPlan, GridPlan, OrderPlan};
pub use path::{KernelPath, Obstacle};

/// A description of how a request would run. Print it for a readable summary.
///
/// ```
/// use cluster_topk::prelude::*;
/// let scores = vec![0.5f32; 4 * 1000];
/// let mut best = [0u32; 4 * 3];
/// let plan = max_indices(Segments::rows(&scores, 4, 1000), 3, &mut best).plan(&Env::cpu())?;
/// assert_eq!(plan.num_segments, 4);
/// println!("{plan}");
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Plan {
    /// The determinism, tie-break and output order.
    #[cfg_attr(feature = "serde", serde(serialize_with = "serialize::text"))]
    pub contract: Contract,
    /// Whether the largest or the smallest keys are selected.
    #[cfg_attr(feature = "serde", serde(serialize_with = "serialize::text"))]
    pub direction: Direction,
    /// The key type.
    #[cfg_attr(feature = "serde", serde(serialize_with = "serialize::text"))]
    pub key_type: KeyType,
    /// The number of segments.
    pub num_segments: u64,
    /// The maximum segment length, as far as the host knows it.
    pub max_segment_size: u64,
    /// Whether `max_segment_size` was assumed to be the size of the whole key buffer.
    ///
    /// This happens if the offsets or ends are in device memory and you set no
    /// [`max_length`](crate::Segments::max_length).
    pub max_length_assumed: bool,
    /// The upper bound of `k`. Short or masked segments can yield fewer items.
    pub max_k: u64,
    /// The row stride of the outputs, in elements.
    pub output_pitch: u64,
    /// The engine that would run the request, with its part of the plan.
    pub engine: EnginePlan,
    /// The reason why this engine was chosen.
    pub reason: String,
}

/// The engine-specific part of a plan.
#[allow(clippy::large_enum_variant, reason = "plans are only diagnostics, and are not stored in bulk")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum EnginePlan {
    /// The CPU engine.
    Cpu(CpuPlan),
    /// The GPU engine.
    Gpu(GpuPlan),
}

/// The CPU-specific part of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct CpuPlan {
    /// The number of threads that the engine has. A small call may use fewer.
    pub threads: usize,
    /// Whether several threads work on one segment. They do so only if the segment is long, and holds more
    /// than one thread's share of all keys.
    pub splits_segments: bool,
    /// The algorithm that is used for the longest segment.
    pub strategy: CpuStrategy,
    /// The maximum scratch memory, in bytes, that one worker uses for the segments that it processes at once.
    ///
    /// This does not include spare buffer capacity, the lists of selected indices (4 bytes per item), a
    /// second copy of the candidates if threads share a segment, or a copy of the outputs for segments along
    /// an axis.
    pub scratch_bytes_per_worker: u64,
}

/// The algorithm with which the CPU engine selects from a segment.
///
/// The engine may use a shortcut instead if there are many short segments, if `k` is very small, or if the
/// keys are already sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum CpuStrategy {
    /// No items are selected, for example because `k` is 0.
    Nothing,
    /// All keys are selected, because the upper bound of `k` is at least the length of the longest segment.
    SelectAll,
    /// The best key of each small group gives a threshold for the k-th key, and only the groups that reach
    /// the threshold are read again. This is the method of Dr. Top-k.
    Delegates {
        /// The number of keys per group.
        group: usize,
    },
    /// A single pass compares all keys with a threshold that is estimated from a sample. Segments of up to 64
    /// keys need no threshold.
    ///
    /// This is faster than `Delegates` if `k` is more than 1/32 of the segment, or more than about 1/256 of a
    /// segment of at least 64 KiB. The plan also reports `Direct` for a long segment to which options such as
    /// a mask are applied as it is read, and for [routing](crate::routing).
    Direct,
    /// Radix histograms of 16 bits per pass find the k-th key of a long row, without listing the items. This
    /// is used for [sparsification](crate::sparsity).
    Histograms,
}

impl fmt::Display for CpuStrategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("nothing to write"),
            Self::SelectAll => f.write_str("all keys are taken, since k is at least their number"),
            Self::Delegates { group } => write!(
                f,
                "the best keys of groups of {group} set a threshold, and only groups that reach it are read again"
            ),
            Self::Histograms => f.write_str("histograms: they find the k-th key, and no items are listed"),
            Self::Direct => {
                f.write_str("one pass over all keys, since k is large for the row or the row is short")
            }
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "request   {} {} of {} {} of up to {} keys, {}",
            self.max_k,
            self.direction,
            self.num_segments,
            if self.num_segments == 1 { "row" } else { "rows" },
            self.max_segment_size,
            self.key_type
        )?;
        if self.max_length_assumed {
            writeln!(
                f,
                "lengths   not known to the host: a row may hold all keys; `max_length` gives a smaller maximum"
            )?;
        }
        writeln!(f, "contract  {}", self.contract)?;
        match &self.engine {
            EnginePlan::Cpu(cpu) => {
                writeln!(f, "engine    CPU, {} ({})", format_thread_count(cpu.threads), self.reason)?;
                writeln!(f, "strategy  {}", cpu.strategy)?;
                let split = if cpu.splits_segments { ", but long rows are split among threads" } else { "" };
                writeln!(f, "threads   each takes one row at a time{split}")?;
                write!(
                    f,
                    "scratch   at most {} bytes of memory for each thread",
                    cpu.scratch_bytes_per_worker
                )
            }
            EnginePlan::Gpu(gpu) => {
                writeln!(
                    f,
                    "engine    GPU, compute capability {} ({})",
                    gpu.compute_capability, self.reason
                )?;
                write!(f, "{gpu}")
            }
        }
    }
}

fn format_thread_count(count: usize) -> String {
    if count == 1 { "1 thread".into() } else { format!("{count} threads") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_plan_is_printed_with_all_its_parts() {
        let cpu_plan = |threads, splits_segments| CpuPlan {
            threads,
            splits_segments,
            strategy: CpuStrategy::Delegates { group: 16 },
            scratch_bytes_per_worker: 640,
        };
        let plan = |num_segments, cpu| Plan {
            contract: Contract::WEAKEST,
            direction: Direction::Largest,
            key_type: KeyType::F32,
            num_segments,
            max_segment_size: 1000,
            max_length_assumed: false,
            max_k: 3,
            output_pitch: 3,
            engine: EnginePlan::Cpu(cpu),
            reason: "asked for".into(),
        };
        let contract = Contract::WEAKEST;
        assert_eq!(
            plan(1, cpu_plan(1, false)).to_string(),
            format!(
                "request   3 largest of 1 row of up to 1000 keys, f32\ncontract  {contract}\n\
                 engine    CPU, 1 thread (asked for)\n\
                 strategy  the best keys of groups of 16 set a threshold, and only groups that reach it are read again\n\
                 threads   each takes one row at a time\n\
                 scratch   at most 640 bytes of memory for each thread"
            )
        );
        let text = plan(2, cpu_plan(8, true)).to_string();
        assert!(
            text.contains("2 rows of up to 1000 keys")
                && text.contains("CPU, 8 threads")
                && text.contains("long rows are split among threads"),
            "{text}"
        );
        let text = Plan { max_length_assumed: true, ..plan(1, cpu_plan(1, false)) }.to_string();
        assert!(text.contains("\nlengths   ") && text.contains("`max_length`"), "{text}");
    }
}
