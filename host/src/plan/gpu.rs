//! The GPU part of a plan.

use super::{Backend, Estimates, KernelCode, KernelPath, Waves, WidthReason};
use cluster_topk_abi::arch::ComputeCapability;
use core::fmt;

/// The decisions of the GPU engine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct GpuPlan {
    /// The device's compute capability.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::text"))]
    pub compute_capability: ComputeCapability,
    /// The backend.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::text"))]
    pub backend: Backend,
    /// Why this launch: by estimate, by a tuner's measurement, or because the backend is forced. The printed
    /// plan also has the estimate, and the next best launch with its own. Both times are fitted to an H200,
    /// and leave out copies through the workspace, and the kernels of a job such as a draw.
    pub why: &'static str,
    /// Who works on a segment.
    pub worker: &'static str,
    /// The entry point.
    pub kernel: &'static str,
    /// The most keys that a worker holds on chip.
    pub keys_per_worker: u64,
    /// Thread blocks of the launch.
    pub blocks: u32,
    /// Threads of a block.
    pub threads_per_block: u32,
    /// Blocks of a cluster; 1 without clusters.
    pub cluster_width: u32,
    /// Dynamic shared memory of a block, in bytes.
    pub shared_bytes_per_block: u32,
    /// The decisions of the cluster backend.
    pub cluster: Option<ClusterPlan>,
    /// The decisions of the grid backend.
    pub grid: Option<GridPlan>,
    /// The second launch, if one sorts what the first selects.
    pub order: Option<OrderPlan>,
    /// The entry points of further kernels. A request with a mask, for example, has one that collects the
    /// eligible keys and one that writes the items. Others find and count k-th keys, sort by index, or
    /// rewrite indices.
    pub further_kernels: Vec<&'static str>,
    /// Bytes of the workspace that these kernels need.
    pub workspace_bytes: u64,
    /// Bytes of a larger workspace with which other kernels would serve the request, if these are expected
    /// to be faster: [`Request::workspace`](crate::Request::workspace).
    pub wanted_workspace: Option<u64>,
    /// Whether [`kernel`](Self::kernel) runs as the library's machine code, or the driver compiles it. A
    /// serialized plan leaves this out, so that it keeps its form.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub code: KernelCode,
    /// Whether the call takes the fast path, or which argument rules that out. A serialized plan leaves this
    /// out, too.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub path: KernelPath,
    /// Whether the keys are copied to the workspace before the selection.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) copies_keys: bool,
    /// Whether the wanted workspace is for such a copy.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) wants_copy: bool,
    /// None if the planner has had no choice among launches.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) estimates: Option<Estimates>,
    /// The engine's limit on cooperative kernels, whether or not the call uses one.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) max_cooperative_blocks: Option<u32>,
}

/// The launch that sorts what the cluster or the grid backend has selected.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct OrderPlan {
    /// The entry point.
    pub kernel: &'static str,
    /// Thread blocks of the launch.
    pub blocks: u32,
    /// Thread blocks that sort a segment together.
    pub blocks_per_segment: u32,
    /// Threads of a block.
    pub threads_per_block: u32,
    /// Dynamic shared memory of a block, in bytes.
    pub shared_bytes_per_block: u32,
    /// Whether the items of a segment fit one block's shared memory. If not, they are first distributed
    /// into runs that do, in the workspace.
    pub in_shared_memory: bool,
    /// Bytes of the workspace that it uses.
    pub workspace_bytes: u64,
}

/// The decisions of the cluster backend beyond those of every GPU launch.
///
/// If `k` is small, the blocks of a cluster read all keys once, and keep those within a bound from a sample.
/// `width_reason` says so, and the keys of a block are one chunk.
///
/// Otherwise a block owns at most `chunks_per_block` chunks of any segment. Chunks that stay in its shared
/// memory are read once. The others are read once if the resident keys give a tight bound of the k-th key,
/// and twice if the bound needs all keys. If `k` is too large for a bound, the kernel for large `k` reads all
/// keys twice; if it cannot run, every radix pass reads them. [`Streaming`](crate::gpu::Streaming) says
/// whether they are streamed through a ring in shared memory or loaded by the threads. Streaming passes
/// alternate their direction, so that the last chunks of one pass are still in shared memory for the next.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ClusterPlan {
    /// Why this width.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::text"))]
    pub width_reason: WidthReason,
    /// The waves in which the segments are served; unknown if the driver was not asked: under
    /// [`ClusterSizing::Portable`](crate::gpu::ClusterSizing::Portable), and if blocks read the keys once
    /// and filter them.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::serialize::waves"))]
    pub waves: Option<Waves>,
    /// Bytes of a chunk.
    pub chunk_bytes: u32,
    /// The most chunks of a block.
    pub chunks_per_block: u32,
    /// The chunks of these that are in shared memory at once.
    pub resident_chunks: u32,
    /// The other chunks.
    pub reread_chunks: u32,
    /// Whether the chunks are streamed through shared memory. Otherwise the resident ones stay there.
    pub streams: bool,
    /// The most items of a segment that the selecting kernel sorts itself, in the shared memory of one block
    /// of the cluster; 0 if the output is unsorted, or a second launch sorts it.
    pub sorted_items: u32,
}

/// The decisions of the grid backend beyond those of every GPU launch.
///
/// The blocks of a segment bound its k-th key by a sample, read all keys once, and exchange those within the
/// bound in the workspace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct GridPlan {
    /// Thread blocks that work on a segment together.
    pub blocks_per_segment: u32,
    /// Segments that are worked on at once.
    pub segments_at_once: u32,
    /// The word "sample", which belongs to the form of a serialized plan.
    pub(crate) method: &'static str,
    /// The most items of a segment that the selecting kernel sorts itself; 0 if the output is unsorted, or a
    /// second launch sorts it.
    pub sorted_items: u32,
    /// Bytes of the workspace that it uses, with those of the second launch.
    pub workspace_bytes: u64,
}

impl fmt::Display for GpuPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backend   {}: ", self.backend)?;
        match (&self.cluster, &self.grid) {
            (Some(cluster), _) => {
                let (blocks, width_reason) = (blocks(self.cluster_width), cluster.width_reason);
                writeln!(f, "a cluster of {blocks} per row ({}; {width_reason})", self.why)?;
            }
            (None, Some(grid)) => {
                writeln!(f, "{} per row ({})", blocks(grid.blocks_per_segment), self.why)?;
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
            let how = match order.blocks_per_segment {
                1 if order.in_shared_memory => "in shared memory",
                _ => "in shared memory, once they are distributed",
            };
            write!(
                f,
                "\norder     {} per row, {how}: {} x {} threads, {} bytes of shared memory a block, kernel {}",
                blocks(order.blocks_per_segment),
                order.blocks,
                order.threads_per_block,
                order.shared_bytes_per_block,
                order.kernel
            )?;
        }
        if !self.further_kernels.is_empty() {
            write!(f, "\nfurther   kernels {}", self.further_kernels.join(", "))?;
        }
        match self.max_cooperative_blocks {
            None => {}
            Some(0 | 1) => f.write_str("\nlimit     no cooperative launch")?,
            Some(most) => write!(f, "\nlimit     a cooperative launch takes at most {most} multiprocessors")?,
        }
        if let Some(bytes) = self.wanted_workspace {
            let gain = match self.backend {
                _ if self.wants_copy => {
                    "the interleaved rows could be copied, and then read by whole sectors"
                }
                _ if self.kernel.starts_with("draw") => "the candidates could be selected and sorted",
                Backend::Baseline if !self.kernel.starts_with("serving") => {
                    "other kernels could select or sort the items"
                }
                _ => "all multiprocessors could work on a row",
            };
            write!(f, "\nfaster    with a workspace of {bytes} bytes: {gain}")?;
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
                let s = if *count == 1 { "" } else { "s" };
                write!(f, "\nwaves     {count} wave{s} of up to {clusters} clusters at once\nkeys      ")?;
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

fn blocks(count: u32) -> String {
    if count == 1 { "1 thread block".into() } else { format!("{count} thread blocks") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(cluster: Option<ClusterPlan>) -> GpuPlan {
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
        }
    }

    #[test]
    fn a_cluster_plan_says_everything() {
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
            plan(Some(cluster.clone())).to_string(),
            "backend   cluster: a cluster of 16 thread blocks per row (the least time by estimate; \
             least time by estimate, of all widths)\n\
             path      fast: the prefill kernel\n\
             code      the cubin for sm_90\n\
             launch    128 x 512 threads, 221808 bytes of shared memory a block, kernel radix_resident_32\n\
             waves     2 waves of up to 8 clusters at once\n\
             keys      up to 16 chunks of 16384 bytes a block: 13 resident, 3 read from global memory"
        );
        let ordered = GpuPlan {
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
            ..plan(Some(cluster.clone()))
        };
        assert_eq!(
            ordered.to_string(),
            plan(Some(cluster.clone())).to_string()
                + "\norder     1 thread block per row, in shared memory: 8 x 1024 threads, 1500 bytes of shared memory a \
                   block, kernel sort_block_32\nworkspace 2048 bytes"
        );
        for (blocks_per_segment, in_shared_memory, how) in [
            (1, false, "in shared memory, once they are distributed"),
            (8, true, "in shared memory, once they are distributed"),
        ] {
            let order = ordered.order.clone().map(|order| OrderPlan {
                blocks_per_segment,
                in_shared_memory,
                ..order
            });
            let text = GpuPlan { order, ..ordered.clone() }.to_string();
            assert!(text.contains(&format!(" per row, {how}: ")), "{text}");
        }
        let text = plan(Some(ClusterPlan { streams: true, ..cluster.clone() })).to_string();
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
        let sorting = plan(Some(ClusterPlan { sorted_items: 2048, ..cluster.clone() })).to_string();
        assert!(
            sorting.ends_with(
                "\norder     by one block of the cluster, in shared memory: up to 2048 items a row"
            )
        );
        let text = plan(Some(cluster.clone())).to_string();
        assert!(text.contains("waves     1 wave of"), "{text}");
        assert!(text.ends_with("resident: up to 16 chunks of 16384 bytes a block"), "{text}");
        cluster = ClusterPlan { width_reason: WidthReason::Portable, waves: None, ..cluster };
        let text = plan(Some(cluster)).to_string();
        assert!(text.contains("; portable: ") && text.contains("waves     unknown: "), "{text}");
    }

    #[test]
    fn a_grid_plan_says_how_many_blocks_work_on_a_segment() {
        let grid = |sorted_items| {
            let grid = Some(GridPlan {
                blocks_per_segment: 33,
                segments_at_once: 4,
                method: "sample",
                sorted_items,
                workspace_bytes: 0,
            });
            GpuPlan { backend: Backend::Grid, why: "forced", grid, ..plan(None) }.to_string()
        };
        assert_eq!(
            grid(0),
            "backend   grid: 33 thread blocks per row (forced)\n\
             path      fast: the prefill kernel\n\
             code      the cubin for sm_90\n\
             launch    128 x 512 threads, 221808 bytes of shared memory a block, kernel radix_resident_32\n\
             rows      up to 4 at once"
        );
        let order = "\norder     by one block of a row, in shared memory: up to 1 items a row";
        assert_eq!(grid(1), grid(0) + order);
    }

    #[test]
    fn a_baseline_plan_stays_as_it_is() {
        let (worker, why) = ("a warp per row", "forced");
        let plan = GpuPlan { worker, why, keys_per_worker: 64, ..plan(None) };
        assert_eq!(
            plan.to_string(),
            "backend   baseline: a warp per row, up to 64 keys each (forced)\n\
             path      fast: the prefill kernel\n\
             code      the cubin for sm_90\n\
             launch    128 x 512 threads, 221808 bytes of shared memory a block, kernel radix_resident_32"
        );
    }
}
