//! The CPU engine, which supports every contract and runs on worker threads.
//!
//! The engine is deterministic whatever the request says. A weaker contract only saves the final sort. Each
//! module imports only from modules that are further down in this table.
//!
//! | module | subject |
//! | --- | --- |
//! | [`mod@plan`] | reports what would run |
//! | [`rows`] | distributes the segments over the threads, and loops over them |
//! | [`mod@route`], [`sampling`] | group-limited expert routing; sampling a token from a row of logits |
//! | [`threshold`] | finds which keys of a row are the k best, without listing them |
//! | [`batch`] | selects from 16 short segments at once |
//! | [`segment`] | selects from one segment |
//! | [`io`] | copies and masks the input keys, and writes the selected items |
//! | [`ranks`], [`rules`] | how keys compare; how a contract breaks ties and orders the output |
//! | [`engine`] | [`Cpu`] and its thread pool |
//! | [`runtime`] | threads, scratch memory, SIMD and prefetching |
//!
//! # Ranks
//!
//! The engine compares keys by their *rank*: an unsigned integer of the key's width, where **a larger rank is
//! a better key**. A rank is not a position in sorted order. [`RankOrder`] computes it from the key alone,
//! taking the direction and the order of NaNs into account, so every selection is a search for the largest
//! integers. (The GPU's *ordered keys* and the ABI's `Ranking` run the other way: their best key is the
//! smallest.)
//!
//! No key is worse than rank zero, so several methods use that rank for padding, and for keys that are
//! excluded or already selected. A real key can have rank zero too, which those methods handle separately.
//!
//! # Other terms
//!
//! | term | meaning |
//! | --- | --- |
//! | ties | the keys that equal the k-th best key. [`PreferredTies`](rules::PreferredTies) says which are selected |
//! | block | [64 consecutive keys](ranks::KEYS_PER_BLOCK), which are tested together and yield a 64-bit mask |
//! | slot | the position of an item in its output row |
//! | task | a range of consecutive segments that one thread takes at a time |
//! | payload | the indices or the values that are output along with the keys |
//! | interior | a segment without the first and last keys that an option always selects |
//! | allowed keys | the keys of the interior that are neither masked nor skipped for being −∞ |
//! | `…Op` | the arguments of a loop that is [compiled for each instruction set](SimdOp) |

mod batch;
mod engine;
mod io;
mod plan;
mod ranks;
mod route;
mod rows;
mod rules;
mod runtime;
mod sampling;
mod segment;
pub(crate) mod threshold;

pub use engine::Cpu;
pub(crate) use io::eligible::replace_masked;
pub(crate) use plan::plan;
pub(crate) use ranks::RankOrder;
pub(crate) use route::{route, scratch_bytes as routing_scratch_bytes};
pub use runtime::scratch::try_filled_vec;
pub(crate) use runtime::scratch::{try_collect_vec, try_reserve};
#[cfg(feature = "forced-level")]
pub use runtime::simd::FORCED_LEVEL;
pub(crate) use runtime::simd::{Simd, SimdOp, dispatch};
pub(crate) use runtime::strided::read_strided;
pub(crate) use sampling::{
    HostCutoffSearch, HostLogitRow, LogSoftmaxOutputs, RaceWinner, RowRace, RowSampler, SamplingScratch,
    SortedCandidates, keep_survivors,
};

use crate::call::{Call, EnvSpec};
use crate::error::Error;
use crate::key::{Key, KeyType};
use crate::memory::HostMemory;
use crate::requirement::Contract;
use crate::validate::HostShape;
use engine::threads_for_call;
use half::f16;
use runtime::parallel::Pool;

/// Validates a call and runs it.
pub(crate) fn run<K: Key>(cpu: &Cpu, call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
    let shape = HostShape::resolve(&call)?;
    run_checked(cpu, call, &shape, spec)
}

/// Runs a call that has already been validated. `shape` must have been resolved from that call.
pub(crate) fn run_checked<'i, K: Key>(
    cpu: &Cpu,
    call: Call<'i, '_, K, HostMemory>,
    shape: &HostShape<'i>,
    spec: &EnvSpec,
) -> Result<(), Error> {
    if !shape.writes_rows() {
        if let Some(counts) = call.item_counts {
            counts[..shape.num_segments].fill(0);
        }
        return Ok(());
    }
    select_rows(call, shape, spec.contract, &cpu.pool, threads_for_call(cpu, shape))
}

macro_rules! select_rows {
    ($($($type:ident)|+ => $storage:ty),*) => {
        /// Calls the instance of [`rows::run`] for the key type. To need fewer instances, signed integers are
        /// reinterpreted as unsigned ones, and `bf16` as `f16`. [`RankOrder`] restores their true order.
        ///
        /// Each instance takes long to compile. By default it is therefore compiled in the calling crate, and
        /// only for the key types which that crate uses. The feature `precompiled` compiles all instances in
        /// this crate instead.
        fn select_rows<'i, K: Key>(
            call: Call<'i, '_, K, HostMemory>,
            shape: &HostShape<'i>,
            contract: Contract,
            pool: &Pool,
            thread_count: usize,
        ) -> Result<(), Error> {
            // No code is generated for a branch whose `const` condition is false.
            $(if const { matches!(K::TYPE, $(KeyType::$type)|+) } {
                #[cfg_attr(all(feature = "precompiled", not(test)), inline(never))]
                #[cfg_attr(any(test, not(feature = "precompiled")), inline)]
                fn run_instance<'i>(
                    key_type: KeyType,
                    call: Call<'i, '_, $storage, HostMemory>,
                    shape: &HostShape<'i>,
                    contract: Contract,
                    pool: &Pool,
                    thread_count: usize,
                ) -> Result<(), Error> {
                    rows::run(key_type, call, shape, contract, pool, thread_count)
                }
                return run_instance(K::TYPE, call.reinterpret_keys(), shape, contract, pool, thread_count);
            })*
            unreachable!("the macro's arguments list every key type")
        }
    };
}
select_rows! {
    U8 | I8 => u8, U16 | I16 => u16, U32 | I32 => u32, U64 | I64 => u64, F16 | BF16 => f16, F32 => f32, F64 => f64
}
