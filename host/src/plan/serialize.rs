//! Helpers that serialize plans for logs and tools (feature `serde`).
//!
//! Structs are serialized with their field names, and values such as the key type as the text that a printed
//! plan shows. The names and the order of fields and variants are a stable format. The text in the fields
//! `why`, `worker` and `width_reason` may change.

use super::Waves;
use core::fmt::Display;
use serde::{Serialize, Serializer};

/// Serializes a field as its `Display` text.
pub(super) fn text<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

/// Serializes [`Waves`] as a struct. That type cannot derive `Serialize`, because `abi` does not depend on
/// serde.
pub(super) fn waves<S: Serializer>(waves: &Option<Waves>, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    #[serde(rename = "Waves")]
    struct SerializedWaves {
        clusters: u32,
        count: u64,
    }
    waves.map(|Waves { clusters, count }| SerializedWaves { clusters, count }).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use crate::plan::*;
    use crate::prelude::*;
    use cluster_topk_abi::arch::ComputeCapability;
    use serde_json::{json, to_value};

    #[test]
    fn plan_is_serialized_as_nested_objects() {
        let mut best = [0; 3];
        let plan = max_keys(&vec![7u8; 1000], 3, &mut best).plan(&Env::cpu()).unwrap();
        let value = to_value(&plan).unwrap();
        assert_eq!(value["contract"], "gpu_to_gpu, prefer_smaller_index, stable_sorted");
        assert_eq!((&value["key_type"], &value["max_k"]), (&json!("u8"), &json!(3)));
        assert!(value["engine"]["cpu"]["strategy"]["delegates"]["group"].is_u64(), "{value}");
        assert_eq!(to_value(CpuStrategy::SelectAll).unwrap(), "select_all");
    }

    #[test]
    fn serialized_plans_match_the_stored_fixture() {
        let cluster = ClusterPlan {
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
            worker: cluster_topk_abi::plan::Family::ClusterRadix.description().worker,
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
            estimates: None,
            max_cooperative_blocks: None,
            widest_cluster: 16,
        };
        let grid = GridPlan {
            blocks_per_segment: 3,
            segments_at_once: 4,
            method: "sample",
            sorted_items: 5,
            workspace_bytes: 6,
        };
        let order = OrderPlan {
            kernel: "sort_block_32",
            blocks: 1,
            blocks_per_segment: 2,
            threads_per_block: 3,
            shared_bytes_per_block: 4,
            in_shared_memory: true,
            workspace_bytes: 5,
        };
        let gpu = EnginePlan::Gpu(GpuPlan { grid: Some(grid), order: Some(order), ..plan });
        let mut plans = vec![max_keys(&[7u8], 1, &mut [0]).plan(&Env::cpu()).unwrap(); 2];
        let strategy = CpuStrategy::Delegates { group: 8 };
        let cpu = CpuPlan { threads: 2, splits_segments: true, strategy, scratch_bytes_per_worker: 9 };
        for (plan, engine) in plans.iter_mut().zip([gpu, EnginePlan::Cpu(cpu)]) {
            (plan.engine, plan.reason) = (engine, "asked for".into());
        }
        let text = serde_json::to_string_pretty(&plans).unwrap();
        // The wording of three fields is not part of the format, so compare only their names.
        let without_free_text = |text: &str| {
            let strip_free_text = |line: &str| match line.split_once(": ") {
                Some((name, _))
                    if ["why", "worker", "width_reason"].contains(&name.trim_matches([' ', '"'])) =>
                {
                    name.to_owned()
                }
                _ => line.to_owned(),
            };
            Vec::from_iter(text.lines().map(strip_free_text))
        };
        assert_eq!(
            without_free_text(&text),
            without_free_text(include_str!("../../tests/fixtures/plans.json"))
        );
    }
}
