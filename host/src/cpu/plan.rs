//! The report of what the engine would do for a call.

use crate::call::{Call, Spec};
use crate::cpu::batch;
use crate::cpu::engine::{Cpu, threads};
use crate::cpu::io::eligible::Eligibility;
use crate::cpu::rows::Path;
use crate::cpu::rules::Rules;
use crate::cpu::runtime::workers::Workers;
use crate::cpu::segment::{delegates, select, sort};
use crate::error::Error;
use crate::key::{Key, Ranked};
use crate::memory::HostMemory;
use crate::plan::{CpuPlan, CpuStrategy, EnginePlan, Plan};
use crate::validate::HostShape;

pub(crate) fn plan<K: Key>(
    cpu: &Cpu,
    call: &Call<'_, '_, K, HostMemory>,
    spec: &Spec,
    reason: &str,
) -> Result<Plan, Error> {
    let shape = HostShape::resolve(call)?;
    let (size, k) = (shape.max_size as usize, shape.max_k as usize);
    let strategy = match delegates::group_size::<K>(size, k) {
        _ if k == 0 || shape.output.elements == 0 => CpuStrategy::Nothing,
        _ if k >= size => CpuStrategy::SelectAll,
        None => CpuStrategy::Direct,
        Some(group) => CpuStrategy::Delegates { group },
    };
    let eligibility = Eligibility::of(&call.eligible, (K::TYPE, call.direction), shape.num_segments);
    let rules = Rules::new(call.needed(spec.contract));
    let path = Path::of(call, &shape, (&eligibility, rules), threads(cpu, &shape));
    let has_trees = path.method() == Some(batch::Method::Tournament);
    let trees = if has_trees { batch::tournament::scratch_bytes::<K::Ordered>() as u64 } else { 0 };
    let engine = EnginePlan::Cpu(CpuPlan {
        threads: cpu.threads(),
        splits_segments: Workers::of(size, shape.total_keys, cpu.threads()) == Workers::Pool,
        strategy,
        scratch_bytes_per_worker: path.copied_bytes::<K>(&eligibility, size)
            + scratch_bytes::<K>(strategy, size, k).max(trees),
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

/// The scratch memory that one thread fills at most for one segment, with sorted output.
fn scratch_bytes<K: Key>(strategy: CpuStrategy, size: usize, k: usize) -> u64 {
    let rank = size_of::<K::Ordered>() as u64;
    let packed = size_of::<<K::Ordered as Ranked>::Packed>() as u64;
    let sorted = select::most_sorted(k.min(size)).min(size);
    let copy = if sort::uses_radix_sort::<K::Ordered>(sorted) { sorted as u64 * packed } else { 0 };
    let (size, k) = (size as u64, k as u64);
    match strategy {
        CpuStrategy::Nothing => 0,
        CpuStrategy::SelectAll => size * packed + copy,
        CpuStrategy::Direct => size * (rank + packed) + copy,
        CpuStrategy::Delegates { group } => {
            let delegates = delegates::Layout::of::<K::Ordered>(size as usize, group).count() as u64;
            // Fewer than k groups have a delegate above the k-th delegate, and at most k more are equal to it.
            let survivors = (2 * k * group as u64).min(size);
            delegates * rank + survivors * packed + copy
        }
    }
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
        // 32 words and two of padding, each with its ranks, and a cache line for alignment.
        assert_eq!(scratch(segments, true), selection + 34 * (8 + 32 * 4) + 64);
    }
}
