//! The report of what the engine would do for a call.

use crate::call::{Call, EnvSpec};
use crate::cpu::engine::{Cpu, threads_for_call};
use crate::cpu::io::eligible::HostEligibility;
use crate::cpu::rows::{ScratchEstimate, SelectionPath};
use crate::cpu::rules::SelectionRules;
use crate::cpu::runtime::workers::SegmentWorkers;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::{CpuPlan, EnginePlan, Plan};
use crate::validate::HostShape;

pub(crate) fn plan<K: Key>(
    cpu: &Cpu,
    call: &Call<'_, '_, K, HostMemory>,
    spec: &EnvSpec,
    reason: &str,
) -> Result<Plan, Error> {
    let shape = HostShape::resolve(call)?;
    let eligibility = HostEligibility::for_call(call, K::TYPE, shape.num_segments);
    let rules = SelectionRules::new(call.effective_contract(spec.contract));
    let path = SelectionPath::choose(call, &shape, &eligibility, rules, threads_for_call(cpu, &shape));
    let ScratchEstimate { strategy, used_bytes, .. } = ScratchEstimate::new::<K>(&shape, path, &eligibility);
    let engine = EnginePlan::Cpu(CpuPlan {
        threads: cpu.threads(),
        splits_segments: SegmentWorkers::for_segment(
            shape.max_segment_size as usize,
            shape.total_keys,
            cpu.threads(),
        ) == SegmentWorkers::Pool,
        strategy,
        scratch_bytes_per_worker: used_bytes,
    });
    Ok(Plan {
        contract: spec.contract,
        direction: call.direction,
        key_type: K::TYPE,
        num_segments: shape.num_segments as u64,
        max_segment_size: shape.max_segment_size,
        max_length_assumed: false,
        max_k: shape.max_k,
        output_pitch: shape.output_rows.pitch,
        engine,
        reason: reason.into(),
    })
}

#[cfg(test)]
mod tests {
    use crate::plan::EnginePlan;
    use crate::table::Mask;
    use crate::{Env, Segments, max_keys};

    #[test]
    fn copies_of_keys_count_as_scratch_memory() {
        let (keys, mask) = ([0f32; 2000], [u32::MAX; 32]);
        let (segments, mut out) = (Segments::rows(&keys, 1, 1000), [0f32; 3]);
        let mut scratch = |segments, masked| {
            let request = max_keys(segments, 3, &mut out);
            let request = if masked { request.mask(Mask::shared(&mask)) } else { request };
            match request.plan(&Env::cpu()).expect("it is served").engine {
                EnginePlan::Cpu(plan) => plan.scratch_bytes_per_worker,
                other => panic!("{other:?}"),
            }
        };
        let selection = scratch(segments, false);
        // 63 cache lines of keys, padding, and a cache line for alignment.
        assert_eq!(scratch(segments.element_stride(2), false), selection + 63 * 64 + 256 + 64);
        // 32 words, each with its ranks, and a cache line for alignment.
        assert_eq!(scratch(segments, true), selection + 32 * (8 + 32 * 4) + 64);
    }
}
