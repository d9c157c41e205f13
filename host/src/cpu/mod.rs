//! The CPU engine: the whole contract, on worker threads.
//!
//! The engine is deterministic whatever the request says; weaker requirements save the final sort.
//!
//! | module | subject |
//! | --- | --- |
//! | [`rows`] | shares the segments between threads, and loops over them |
//! | [`mod@route`] | group-limited expert routing |
//! | [`batch`] | selects from 16 short segments at once |
//! | [`segment`] | selects from one segment |
//! | [`io`] | copies keys in, and writes items out |
//! | [`ranks`] | how keys compare |
//! | [`runtime`] | threads, scratch memory, vector instructions, prefetching |

mod batch;
mod io;
mod ranks;
mod route;
mod rows;
mod runtime;
mod segment;

use crate::call::{Call, Spec};
use crate::error::Error;
use crate::key::{Key, KeyType, Ranked};
use crate::memory::HostMemory;
use crate::plan::{CpuPlan, CpuStrategy, EnginePlan, Plan};
use crate::requirement::Contract;
use crate::validate::HostShape;
use half::f16;
use io::eligible::Eligibility;
pub(crate) use route::route;
use rows::Path;
use runtime::parallel::{self, Pool};
use segment::select::{self, Rules};
use segment::{delegates, sort};

/// Fewer keys than this are not worth another thread.
const MIN_KEYS_PER_TASK: u64 = 1 << 15;
/// Calls with fewer bytes of keys use no [`Prefetcher`](runtime::prefetch::Prefetcher). Their keys are probably in a cache.
const MIN_PREFETCHED_BYTES: u128 = 8 << 20;
/// A segment with fewer keys than this is never shared between threads.
const SPLIT_SEGMENT_KEYS: usize = 1 << 18;

/// The CPU engine: the whole contract, deterministic at every level.
///
/// Segments are shared between the threads of a rayon pool, and a long segment is shared within. Without the feature `rayon` the calling
/// thread does all the work. Results do not depend on the number of threads.
#[derive(Clone, Debug, Default)]
pub struct Cpu {
    pool: Pool,
}

impl Cpu {
    /// The CPU engine on rayon's global pool, or on the calling thread without the feature `rayon`, or if the pool's threads cannot be started.
    #[must_use]
    pub const fn new() -> Self {
        Self { pool: Pool::GLOBAL }
    }

    /// The number of threads that share the work.
    #[must_use]
    pub fn threads(&self) -> usize {
        self.pool.threads()
    }
}

/// Who works on one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workers {
    /// The calling thread.
    One,
    /// The threads of the pool.
    Pool,
}

impl Workers {
    /// Several threads share a segment that is long, and more than one thread's part of all keys. Otherwise there are enough segments
    /// for every thread to have its own, which is faster.
    fn of(len: usize, total_keys: u128, threads: usize) -> Self {
        if len >= SPLIT_SEGMENT_KEYS && len as u128 * threads as u128 > total_keys {
            Self::Pool
        } else {
            Self::One
        }
    }

    /// Calls `work` with parts of `items`, and the index of the first item of each. A pool shares parts of `len` items; one thread takes all at once.
    fn for_each_part<T: Send>(
        self,
        items: &mut [T],
        len: usize,
        work: impl Fn(usize, &mut [T]) + Send + Sync,
    ) {
        match self {
            Self::One => work(0, items),
            Self::Pool => parallel::for_each_chunk(items, len, |number, part| work(number * len, part)),
        }
    }
}

/// Which of the keys that tie for the last places are selected, by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ties {
    First,
    Last,
}

impl Ties {
    /// The position that is searched for ties in step `step`, of `count` positions.
    #[inline(always)]
    const fn nth(self, step: usize, count: usize) -> usize {
        match self {
            Self::First => step,
            Self::Last => count - 1 - step,
        }
    }

    /// Clears the preferred one of the set `bits`, and returns its position.
    #[inline(always)]
    const fn take_bit(self, bits: &mut u64) -> usize {
        let bit = match self {
            Self::First => bits.trailing_zeros(),
            Self::Last => bits.ilog2(),
        };
        *bits ^= 1 << bit;
        bit as usize
    }
}

pub(crate) fn run<K: Key>(cpu: &Cpu, call: Call<'_, '_, K, HostMemory>, spec: &Spec) -> Result<(), Error> {
    let shape = HostShape::resolve(&call)?;
    run_checked(cpu, call, &shape, spec)
}

/// Runs a call that `shape` was resolved from.
pub(crate) fn run_checked<'i, K: Key>(
    cpu: &Cpu,
    call: Call<'i, '_, K, HostMemory>,
    shape: &HostShape<'i>,
    spec: &Spec,
) -> Result<(), Error> {
    if shape.output.elements == 0 {
        return Ok(());
    }
    select_rows(call, shape, spec.contract, (&cpu.pool, threads(cpu, shape)));
    Ok(())
}

/// The threads that share a call. The calling thread runs short calls alone: handing one to the pool would take longer than the call.
fn threads(cpu: &Cpu, shape: &HostShape<'_>) -> usize {
    let work = shape.total_keys.max(shape.num_segments as u128);
    if work >= MIN_KEYS_PER_TASK.into() { cpu.threads() } else { 1 }
}

macro_rules! select_rows {
    ($($($type:ident)|+ => $held:ty),*) => {
        /// [`rows::run`] for the type of the keys. Signed integers are held as unsigned ones, and all floats of 16 bits as `f16`: their orders
        /// differ by a mask.
        ///
        /// The engine takes long to compile for one type. So it is compiled with the crate that calls it, for that crate's types alone, unless
        /// the feature `precompiled` has it compiled with this crate for all.
        fn select_rows<'i, K: Key>(
            call: Call<'i, '_, K, HostMemory>,
            shape: &HostShape<'i>,
            contract: Contract,
            workers: (&Pool, usize),
        ) {
            // No code is generated behind a constant that is false.
            $(if const { matches!(K::TYPE, $(KeyType::$type)|+) } {
                #[cfg_attr(all(feature = "precompiled", not(test)), inline(never))]
                #[cfg_attr(any(test, not(feature = "precompiled")), inline)]
                fn held<'i>(
                    key: KeyType,
                    call: Call<'i, '_, $held, HostMemory>,
                    shape: &HostShape<'i>,
                    contract: Contract,
                    workers: (&Pool, usize),
                ) {
                    rows::run(key, call, shape, contract, workers);
                }
                return held(K::TYPE, call.held_as(), shape, contract, workers);
            })*
        }
    };
}
select_rows! {
    U8 | I8 => u8, U16 | I16 => u16, U32 | I32 => u32, U64 | I64 => u64, F16 | BF16 => f16, F32 => f32, F64 => f64
}

pub(crate) fn plan<K: Key>(
    cpu: &Cpu,
    call: &Call<'_, '_, K, HostMemory>,
    spec: &Spec,
    reason: &str,
) -> Result<Plan, Error> {
    let shape = HostShape::resolve(call)?;
    let (size, k) = (shape.max_size as usize, shape.max_k as usize);
    let strategy = match delegates::group_size::<K>(size, k) {
        _ if shape.output.elements == 0 => CpuStrategy::Nothing,
        _ if k >= size => CpuStrategy::SelectAll,
        None => CpuStrategy::Direct,
        Some(group) => CpuStrategy::Delegates { group },
    };
    let eligibility = Eligibility::of(call.eligible, (K::TYPE, call.direction), shape.num_segments);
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
