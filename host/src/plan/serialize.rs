//! Plans for logs and tools (feature `serde`): structures by the names of their fields, and what the plan
//! prints as a word as text.

use super::{ClusterPlan, CpuPlan, CpuStrategy, EnginePlan, GpuPlan, GridPlan, OrderPlan, Plan, Waves};
use core::fmt::Display;
use serde::ser::{Serialize, SerializeStruct, SerializeStructVariant, Serializer};

/// Serialized as it is printed.
struct Text<T>(T);

impl<T: Display> Serialize for Text<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

struct WavesOf<'p>(&'p Waves);

impl Serialize for WavesOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Waves { clusters, count } = self.0;
        let mut out = serializer.serialize_struct("Waves", 2)?;
        out.serialize_field("clusters", clusters)?;
        out.serialize_field("count", count)?;
        out.end()
    }
}

macro_rules! structures {
    ($($type:ident $(without $($left_out:ident),+)? { $($field:ident $(=> $value:expr)?,)* })*) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                // Names every field, so that none is forgotten.
                #[allow(deprecated, reason = "such fields are left out")]
                let Self { $($($left_out: _,)+)? $($field),* } = self;
                let mut out = serializer.serialize_struct(stringify!($type), [$(stringify!($field)),*].len())?;
                $(
                    $(let $field = &$value;)?
                    out.serialize_field(stringify!($field), $field)?;
                )*
                out.end()
            }
        }
    )*};
}
structures! {
    Plan {
        contract => Text(contract),
        direction => Text(direction),
        key_type => Text(key_type),
        num_segments,
        max_segment_size,
        max_length_assumed,
        max_k,
        output_pitch,
        engine,
        reason,
    }
    CpuPlan { threads, splits_segments, strategy, scratch_bytes_per_worker, }
    GpuPlan without code, path, copies_keys, wants_copy, max_cooperative_blocks {
        compute_capability => Text(compute_capability),
        backend => Text(backend),
        why,
        worker,
        kernel,
        keys_per_worker,
        blocks,
        threads_per_block,
        cluster_width,
        shared_bytes_per_block,
        cluster,
        grid,
        order,
        further_kernels,
        workspace_bytes,
        wanted_workspace,
    }
    OrderPlan {
        kernel,
        blocks,
        blocks_per_segment,
        threads_per_block,
        shared_bytes_per_block,
        in_shared_memory,
        workspace_bytes,
    }
    ClusterPlan without why {
        width_reason => Text(width_reason),
        waves => waves.as_ref().map(WavesOf),
        chunk_bytes,
        chunks_per_block,
        resident_chunks,
        reread_chunks,
        streams,
        sorted_items,
    }
    GridPlan { blocks_per_segment, segments_at_once, method => Text(method), sorted_items, workspace_bytes, }
}

impl Serialize for EnginePlan {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Cpu(plan) => serializer.serialize_newtype_variant("EnginePlan", 0, "cpu", plan),
            Self::Gpu(plan) => serializer.serialize_newtype_variant("EnginePlan", 1, "gpu", plan),
        }
    }
}

impl Serialize for CpuStrategy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (index, name) = match self {
            Self::Nothing => (0, "nothing"),
            Self::SelectAll => (1, "select_all"),
            Self::Delegates { group } => {
                let mut out = serializer.serialize_struct_variant("CpuStrategy", 2, "delegates", 1)?;
                out.serialize_field("group", group)?;
                return out.end();
            }
            Self::Direct => (3, "direct"),
            Self::Histograms => (4, "histograms"),
        };
        serializer.serialize_unit_variant("CpuStrategy", index, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Backend, KernelCode, KernelPath, WidthReason};
    use crate::prelude::*;
    use cluster_topk_abi::arch::ComputeCapability;
    use serde_json::{json, to_value};

    #[test]
    fn a_plan_is_a_structure() {
        let mut best = [0; 3];
        let plan = max_keys(&vec![7u8; 1000], 3, &mut best).plan(&Env::cpu()).unwrap();
        let value = to_value(&plan).unwrap();
        assert_eq!(value["contract"], "gpu_to_gpu, prefer_smaller_index, stable_sorted");
        assert_eq!((&value["key_type"], &value["max_k"]), (&json!("u8"), &json!(3)));
        assert!(value["engine"]["cpu"]["strategy"]["delegates"]["group"].is_u64(), "{value}");
        assert_eq!(to_value(CpuStrategy::SelectAll).unwrap(), "select_all");
    }

    #[test]
    fn so_is_that_of_a_gpu() {
        #[allow(deprecated, reason = "`why` has to be set")]
        let cluster = ClusterPlan {
            why: "",
            width_reason: WidthReason::SingleBlock,
            waves: Some(Waves { clusters: 8, count: 2 }),
            chunk_bytes: 16_384,
            chunks_per_block: 1,
            resident_chunks: 1,
            reread_chunks: 0,
            streams: false,
            sorted_items: 0,
        };
        let plan = GpuPlan {
            compute_capability: ComputeCapability::new(9, 0),
            backend: Backend::Cluster,
            why: "forced",
            worker: "a cluster per segment",
            kernel: "radix_resident_32",
            keys_per_worker: 4096,
            blocks: 16,
            threads_per_block: 512,
            cluster_width: 1,
            shared_bytes_per_block: 20_000,
            cluster: Some(cluster),
            grid: None,
            order: None,
            further_kernels: Vec::new(),
            workspace_bytes: 0,
            wanted_workspace: None,
            code: KernelCode::Cubin { arch: "sm_90" },
            path: KernelPath::Prefill,
            copies_keys: false,
            wants_copy: false,
            max_cooperative_blocks: None,
        };
        let value = to_value(EnginePlan::Gpu(plan)).unwrap();
        let gpu = &value["gpu"];
        assert_eq!((&gpu["compute_capability"], &gpu["backend"]), (&json!("9.0"), &json!("cluster")));
        assert_eq!(gpu["cluster"]["waves"], json!({ "clusters": 8, "count": 2 }));
        assert_eq!(gpu["grid"], json!(null));
    }
}
