//! The GPU part of a plan.

use super::{Backend, Estimates, KernelCode, KernelPath, Waves, WidthReason};
use cluster_topk_abi::arch::ComputeCapability;
use core::fmt;

/// The GPU-specific part of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct GpuPlan {
    /// The device's compute capability.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::text"))]
    pub compute_capability: ComputeCapability,
    /// The chosen backend.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::text"))]
    pub backend: Backend,
    /// Why this launch was chosen: for example by the planner's estimate, by a tuner's measurement, by a
    /// fixed rule, or because a backend is forced.
    ///
    /// Unless a fixed rule chose the launch, the printed plan also shows the estimated times of this launch
    /// and of the runner-up. The estimates are fitted to an H200. They do not include copies through the
    /// workspace, or a job's own kernels, such as the sampling kernel.
    pub why: &'static str,
    /// A description of the *worker*: the threads that work on one segment, such as a warp or a cluster.
    pub worker: &'static str,
    /// The name of the selection kernel, or of the job's own kernel if the job runs no selection. If short
    /// rows have a separate kernel, the plan describes that kernel, and lists the one for long rows in
    /// [`further_kernels`](Self::further_kernels).
    pub kernel: &'static str,
    /// The maximum number of keys that one worker holds on chip.
    pub keys_per_worker: u64,
    /// The number of thread blocks in the launch.
    pub blocks: u32,
    /// The number of threads per block.
    pub threads_per_block: u32,
    /// The number of blocks per cluster, or 1 if the launch uses no clusters.
    pub cluster_width: u32,
    /// The dynamic shared memory per block, in bytes.
    pub shared_bytes_per_block: u32,
    /// Further details if the cluster backend is used.
    pub cluster: Option<ClusterPlan>,
    /// Further details if the grid backend is used.
    pub grid: Option<GridPlan>,
    /// The separate launch that sorts the selected items, if there is one.
    pub order: Option<OrderPlan>,
    /// The names of any additional kernels.
    ///
    /// For example, a request with a mask may run one kernel to collect the allowed keys and another to write
    /// the items. Other kernels find and count k-th keys, sort by index, or translate indices.
    pub further_kernels: Vec<&'static str>,
    /// The workspace that the planned kernels need, in bytes.
    pub workspace_bytes: u64,
    /// The size in bytes of a larger [workspace](crate::Request::workspace), if one would allow kernels that
    /// are expected to be faster.
    pub wanted_workspace: Option<u64>,
    /// Whether [`kernel`](Self::kernel) is loaded from a precompiled cubin or JIT-compiled by the driver.
    ///
    /// This field is not serialized, so that the serialized format stays stable.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub code: KernelCode,
    /// Whether the call takes the fast path, or which argument prevents it. This field is not serialized.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub path: KernelPath,
    /// Whether the keys are copied to the workspace before the selection.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) copies_keys: bool,
    /// Whether `wanted_workspace` would be used to transpose the keys into contiguous rows.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) wants_copy: bool,
    /// The planner's time estimates, which a tuned or forced launch has too. It is `None` for kernels that
    /// the cost model does not cover, such as the column kernel or a job's own kernel.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) estimates: Option<Estimates>,
    /// The engine's limit on the number of blocks of a grid-wide kernel, whose blocks wait for each other. It
    /// is set even if the call uses no grid-wide kernel, and is `None` if there is no limit.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) max_cooperative_blocks: Option<u32>,
    /// The number of blocks in the widest cluster of any of the call's launches, or 1 if none uses clusters.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) widest_cluster: u32,
}

/// The launch that sorts the items after the cluster or grid backend has selected them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct OrderPlan {
    /// The name of the sort kernel.
    pub kernel: &'static str,
    /// The number of thread blocks in the launch.
    pub blocks: u32,
    /// The number of thread blocks that sort one segment together.
    pub blocks_per_segment: u32,
    /// The number of threads per block.
    pub threads_per_block: u32,
    /// The dynamic shared memory per block, in bytes.
    pub shared_bytes_per_block: u32,
    /// Whether the items of a segment fit in the shared memory of one block. If they do not, they are first
    /// partitioned in the workspace into runs that fit.
    pub in_shared_memory: bool,
    /// The workspace that the sort uses, in bytes.
    pub workspace_bytes: u64,
}

/// The details of a plan that are specific to the cluster backend.
///
/// For small `k`, the blocks of a cluster read all keys once, and keep the keys that pass a threshold
/// estimated from a sample. `width_reason` reports this case, and all keys of a block count as one chunk.
///
/// For larger `k`, each block is responsible for up to `chunks_per_block` chunks of a segment. *Resident*
/// chunks stay in shared memory and are read once. How often the other chunks are read depends on the
/// threshold:
///
/// * They are read once if the resident keys give a tight threshold for the k-th key.
/// * They are read twice if computing the threshold needs all keys.
/// * If `k` is too large for a threshold, a dedicated kernel reads all keys twice. If that kernel cannot run,
///   the chunks are read in every radix pass.
///
/// [`Streaming`](crate::gpu::Streaming) controls whether these chunks are streamed through a ring buffer in
/// shared memory, or loaded directly by the threads. Streaming passes alternate in direction, so that the
/// last chunks of one pass are still in shared memory for the next pass.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ClusterPlan {
    /// The reason for the chosen cluster width.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::text"))]
    pub width_reason: WidthReason,
    /// The number and size of the waves of clusters that process the segments.
    ///
    /// This is `None` if the driver was not queried, which is the case with
    /// [`ClusterSizing::Portable`](crate::gpu::ClusterSizing::Portable) and when the blocks filter the keys
    /// in a single read.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::waves"))]
    pub waves: Option<Waves>,
    /// The size of a chunk, in bytes.
    pub chunk_bytes: u32,
    /// The maximum number of chunks per block.
    pub chunks_per_block: u32,
    /// The number of a block's chunks that are in shared memory at the same time.
    pub resident_chunks: u32,
    /// The number of a block's chunks that do not fit in shared memory.
    pub reread_chunks: u32,
    /// Whether the chunks are streamed through shared memory. If not, the resident chunks stay there.
    pub streams: bool,
    /// The maximum number of items per segment that the selection kernel sorts itself, in the shared memory
    /// of one block. It is 0 if the output is unsorted or a separate launch sorts it.
    pub sorted_items: u32,
}

/// The details of a plan that are specific to the grid backend.
///
/// The blocks of a segment estimate a threshold for the k-th key from a sample. They then read all keys once,
/// and exchange the keys that pass the threshold through the workspace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct GridPlan {
    /// The number of thread blocks that work on one segment together.
    pub blocks_per_segment: u32,
    /// The number of segments that are processed at the same time.
    pub segments_at_once: u32,
    /// Always "sample". This field exists only to keep the serialized format stable.
    pub(crate) method: &'static str,
    /// The maximum number of items per segment that the selection kernel sorts itself. It is 0 if the output
    /// is unsorted or a separate launch sorts it.
    pub sorted_items: u32,
    /// The workspace that the selection and any separate sort launch use, in bytes.
    pub workspace_bytes: u64,
}

impl fmt::Display for GpuPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backend   {}: ", self.backend)?;
        match (&self.cluster, &self.grid) {
            (Some(cluster), _) => {
                let (blocks, width_reason) = (format_block_count(self.cluster_width), cluster.width_reason);
                writeln!(f, "a cluster of {blocks} per row ({}; {width_reason})", self.why)?;
            }
            (None, Some(grid)) => {
                writeln!(f, "{} per row ({})", format_block_count(grid.blocks_per_segment), self.why)?;
            }
            (None, None) => {
                writeln!(f, "{}, up to {} keys each ({})", self.worker, self.keys_per_worker, self.why)?;
            }
        }
        if let Some(estimates) = &self.estimates {
            writeln!(f, "estimate  {estimates}")?;
        }
        writeln!(f, "path      {}", self.path)?;
        if self.copies_keys {
            writeln!(f, "copy      the keys are copied to the workspace, and selected from there")?;
        }
        writeln!(f, "code      {}", self.code)?;
        write!(
            f,
            "launch    {} x {} threads, {} bytes of shared memory a block, kernel {}",
            self.blocks, self.threads_per_block, self.shared_bytes_per_block, self.kernel
        )?;
        if let Some(cluster) = &self.cluster {
            write!(f, "{cluster}")?;
        }
        if let Some(grid) = &self.grid {
            write!(f, "{grid}")?;
        }
        if let Some(order) = &self.order {
            let location = match order.blocks_per_segment {
                1 if order.in_shared_memory => "in shared memory",
                _ => "in shared memory, once they are distributed",
            };
            write!(
                f,
                "\norder     {} per row, {location}: {} x {} threads, {} bytes of shared memory a block, kernel {}",
                format_block_count(order.blocks_per_segment),
                order.blocks,
                order.threads_per_block,
                order.shared_bytes_per_block,
                order.kernel
            )?;
        }
        if !self.further_kernels.is_empty() {
            write!(f, "\nfurther   kernels {}", self.further_kernels.join(", "))?;
        }
        if self.widest_cluster > 1 {
            write!(
                f,
                "\nclusters  the widest of all launches has {}",
                format_block_count(self.widest_cluster)
            )?;
        }
        match self.max_cooperative_blocks {
            None => {}
            Some(0 | 1) => f.write_str("\nlimit     no grid-wide kernel")?,
            Some(max_blocks) => write!(f, "\nlimit     a grid-wide kernel takes at most {max_blocks} SMs")?,
        }
        if let Some(bytes) = self.wanted_workspace {
            let benefit = match self.backend {
                _ if self.wants_copy => {
                    "the interleaved rows could be copied, and then read by whole sectors"
                }
                // The `draw` kernels are the sampler's, and here work on whole rows without a selection.
                _ if self.kernel.starts_with("draw") => "the candidates could be selected and sorted",
                Backend::Baseline if !self.kernel.starts_with("serving") => {
                    "other kernels could select or sort the items"
                }
                _ => "all SMs could work on a row",
            };
            write!(f, "\nfaster    with a workspace of {bytes} bytes: {benefit}")?;
        }
        match self.workspace_bytes {
            0 => Ok(()),
            bytes => write!(f, "\nworkspace {bytes} bytes"),
        }
    }
}

impl fmt::Display for ClusterPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { waves, chunk_bytes, chunks_per_block, resident_chunks, reread_chunks, .. } = self;
        match waves {
            Some(Waves { clusters, count }) => {
                let plural_suffix = if *count == 1 { "" } else { "s" };
                write!(
                    f,
                    "\nwaves     {count} wave{plural_suffix} of up to {clusters} clusters at once\nkeys      "
                )?;
            }
            None => f.write_str("\nwaves     unknown: the driver was not asked\nkeys      ")?,
        }
        match reread_chunks {
            _ if self.width_reason == WidthReason::ReadsOnce => {
                write!(f, "read once: up to {chunk_bytes} bytes a block")
            }
            0 => write!(f, "resident: up to {chunks_per_block} chunks of {chunk_bytes} bytes a block"),
            _ if self.streams => write!(
                f,
                "up to {chunks_per_block} chunks of {chunk_bytes} bytes a block, streamed through a ring of \
                 {resident_chunks}"
            ),
            _ => write!(
                f,
                "up to {chunks_per_block} chunks of {chunk_bytes} bytes a block: {resident_chunks} resident, \
                 {reread_chunks} read from global memory"
            ),
        }?;
        if self.sorted_items > 0 {
            let items = self.sorted_items;
            write!(
                f,
                "\norder     by one block of the cluster, in shared memory: up to {items} items a row"
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for GridPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\nrows      up to {} at once", self.segments_at_once)?;
        if self.sorted_items > 0 {
            write!(
                f,
                "\norder     by one block of a row, in shared memory: up to {} items a row",
                self.sorted_items
            )?;
        }
        Ok(())
    }
}

fn format_block_count(count: u32) -> String {
    if count == 1 { "1 thread block".into() } else { format!("{count} thread blocks") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example_plan(cluster: Option<ClusterPlan>) -> GpuPlan {
        let backend = if cluster.is_some() { Backend::Cluster } else { Backend::Baseline };
        GpuPlan {
            compute_capability: ComputeCapability::new(9, 0),
            backend,
            why: "the least time by estimate",
            worker: "a cluster per row",
            kernel: "radix_resident_32",
            keys_per_worker: 16 * 13 * 4096,
            blocks: 128,
            threads_per_block: 512,
            cluster_width: 16,
            shared_bytes_per_block: 221_808,
            cluster,
            grid: None,
            order: None,
            further_kernels: Vec::new(),
            workspace_bytes: 0,
            wanted_workspace: None,
            code: KernelCode::Cubin { arch: "sm_90" },
            path: KernelPath::Prefill,
            copies_keys: false,
            wants_copy: false,
            estimates: None,
            max_cooperative_blocks: None,
            widest_cluster: 1,
        }
    }

    #[test]
    fn cluster_plan_is_printed_with_all_its_parts() {
        let mut cluster = ClusterPlan {
            width_reason: WidthReason::LeastTime,
            waves: Some(Waves { clusters: 8, count: 2 }),
            chunk_bytes: 16_384,
            chunks_per_block: 16,
            resident_chunks: 13,
            reread_chunks: 3,
            streams: false,
            sorted_items: 0,
        };
        assert_eq!(
            example_plan(Some(cluster.clone())).to_string(),
            "backend   cluster: a cluster of 16 thread blocks per row (the least time by estimate; \
             least time by estimate, of all widths)\n\
             path      fast: the prefill kernel\n\
             code      the cubin for sm_90\n\
             launch    128 x 512 threads, 221808 bytes of shared memory a block, kernel radix_resident_32\n\
             waves     2 waves of up to 8 clusters at once\n\
             keys      up to 16 chunks of 16384 bytes a block: 13 resident, 3 read from global memory"
        );
        let with_sort_launch = GpuPlan {
            order: Some(OrderPlan {
                kernel: "sort_block_32",
                blocks: 8,
                blocks_per_segment: 1,
                threads_per_block: 1024,
                shared_bytes_per_block: 1500,
                in_shared_memory: true,
                workspace_bytes: 2048,
            }),
            workspace_bytes: 2048,
            ..example_plan(Some(cluster.clone()))
        };
        assert_eq!(
            with_sort_launch.to_string(),
            example_plan(Some(cluster.clone())).to_string()
                + "\norder     1 thread block per row, in shared memory: 8 x 1024 threads, 1500 bytes of shared memory a \
                   block, kernel sort_block_32\nworkspace 2048 bytes"
        );
        for (blocks_per_segment, in_shared_memory, location) in [
            (1, false, "in shared memory, once they are distributed"),
            (8, true, "in shared memory, once they are distributed"),
        ] {
            let order = with_sort_launch.order.clone().map(|order| OrderPlan {
                blocks_per_segment,
                in_shared_memory,
                ..order
            });
            let text = GpuPlan { order, ..with_sort_launch.clone() }.to_string();
            assert!(text.contains(&format!(" per row, {location}: ")), "{text}");
        }
        let text = example_plan(Some(ClusterPlan { streams: true, ..cluster.clone() })).to_string();
        assert!(
            text.ends_with("up to 16 chunks of 16384 bytes a block, streamed through a ring of 13"),
            "{text}"
        );
        cluster = ClusterPlan {
            waves: Some(Waves { clusters: 8, count: 1 }),
            resident_chunks: 16,
            reread_chunks: 0,
            ..cluster
        };
        let with_fused_sort =
            example_plan(Some(ClusterPlan { sorted_items: 2048, ..cluster.clone() })).to_string();
        assert!(
            with_fused_sort.ends_with(
                "\norder     by one block of the cluster, in shared memory: up to 2048 items a row"
            )
        );
        let text = example_plan(Some(cluster.clone())).to_string();
        assert!(text.contains("waves     1 wave of"), "{text}");
        assert!(text.ends_with("resident: up to 16 chunks of 16384 bytes a block"), "{text}");
        cluster = ClusterPlan { width_reason: WidthReason::Portable, waves: None, ..cluster };
        let text = example_plan(Some(cluster)).to_string();
        assert!(text.contains("; portable: ") && text.contains("waves     unknown: "), "{text}");
    }

    #[test]
    fn grid_plan_is_printed_with_its_blocks_per_segment() {
        let print_grid_plan = |sorted_items| {
            let grid = Some(GridPlan {
                blocks_per_segment: 33,
                segments_at_once: 4,
                method: "sample",
                sorted_items,
                workspace_bytes: 0,
            });
            GpuPlan { backend: Backend::Grid, why: "forced", grid, ..example_plan(None) }.to_string()
        };
        assert_eq!(
            print_grid_plan(0),
            "backend   grid: 33 thread blocks per row (forced)\n\
             path      fast: the prefill kernel\n\
             code      the cubin for sm_90\n\
             launch    128 x 512 threads, 221808 bytes of shared memory a block, kernel radix_resident_32\n\
             rows      up to 4 at once"
        );
        let order_line = "\norder     by one block of a row, in shared memory: up to 1 items a row";
        assert_eq!(print_grid_plan(1), print_grid_plan(0) + order_line);
    }

    #[test]
    fn baseline_plan_is_printed_without_cluster_or_grid_lines() {
        let (worker, why) = ("a warp per row", "forced");
        let plan = GpuPlan { worker, why, keys_per_worker: 64, ..example_plan(None) };
        assert_eq!(
            plan.to_string(),
            "backend   baseline: a warp per row, up to 64 keys each (forced)\n\
             path      fast: the prefill kernel\n\
             code      the cubin for sm_90\n\
             launch    128 x 512 threads, 221808 bytes of shared memory a block, kernel radix_resident_32"
        );
    }
}
