//! The report of what the engine would do for a call.

use crate::call::{Call, Spec};
use crate::cpu::engine::{Cpu, threads};
use crate::cpu::io::eligible::Eligibility;
use crate::cpu::rows::{Needs, Path};
use crate::cpu::rules::Rules;
use crate::cpu::runtime::workers::Workers;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::{CpuPlan, EnginePlan, Plan};
use crate::validate::HostShape;

pub(crate) fn plan<K: Key>(
    cpu: &Cpu,
    call: &Call<'_, '_, K, HostMemory>,
    spec: &Spec,
    reason: &str,
) -> Result<Plan, Error> {
    let shape = HostShape::resolve(call)?;
    let eligibility = Eligibility::of(call, K::TYPE, shape.num_segments);
    let rules = Rules::new(call.needed(spec.contract));
    let path = Path::of(call, &shape, &eligibility, rules, threads(cpu, &shape));
    let Needs { strategy, filled, .. } = Needs::of::<K>(&shape, path, &eligibility);
    let engine = EnginePlan::Cpu(CpuPlan {
        threads: cpu.threads(),
        splits_segments: Workers::of(shape.max_size as usize, shape.total_keys, cpu.threads())
            == Workers::Pool,
        strategy,
        scratch_bytes_per_worker: filled,
    });
    Ok(Plan {
        contract: spec.contract,
        direction: call.direction,
        key_type: K::TYPE,
        num_segments: shape.num_segments as u64,
        max_segment_size: shape.max_size,
        max_length_assumed: false,
        max_k: shape.max_k,
        output_pitch: shape.output.pitch,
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
