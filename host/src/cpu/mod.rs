//! The CPU engine: the whole contract, on worker threads.
//!
//! The engine is deterministic whatever the request says; weaker requirements save the final sort. Each
//! module imports only from those below it.
//!
//! | module | subject |
//! | --- | --- |
//! | [`mod@plan`] | reports what would run |
//! | [`rows`] | shares the segments between threads, and loops over them |
//! | [`mod@route`], [`sampling`] | group-limited expert routing; the draw of a token from a whole row |
//! | [`threshold`] | keeps the best keys of a row where they lie, without a list of them |
//! | [`batch`] | selects from 16 short segments at once |
//! | [`segment`] | selects from one segment |
//! | [`io`] | copies keys in, and writes items out |
//! | [`ranks`], [`rules`] | how keys compare; what a contract asks of ties and order |
//! | [`engine`] | [`Cpu`] and its pool |
//! | [`runtime`] | threads, scratch memory, vector instructions, prefetching |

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
    HostCutoffSearch, HostLogitRow, RaceWinner, RowRace, RowSampler, SamplingScratch, SortedCandidates,
    keep_survivors,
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

pub(crate) fn run<K: Key>(cpu: &Cpu, call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
    let shape = HostShape::resolve(&call)?;
    run_checked(cpu, call, &shape, spec)
}

/// Runs a call that `shape` was resolved from.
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
    select_rows(call, shape, spec.contract, (&cpu.pool, threads_for_call(cpu, shape)))
}

macro_rules! select_rows {
    ($($($type:ident)|+ => $held:ty),*) => {
        /// [`rows::run`] for the type of the keys. Signed integers are held as unsigned ones, and all floats
        /// of 16 bits as `f16`: their orders differ by a mask.
        ///
        /// The engine takes long to compile for one type. So it is compiled with the crate that calls it, for
        /// that crate's types alone, unless the feature `precompiled` has it compiled with this crate for
        /// all.
        fn select_rows<'i, K: Key>(
            call: Call<'i, '_, K, HostMemory>,
            shape: &HostShape<'i>,
            contract: Contract,
            workers: (&Pool, usize),
        ) -> Result<(), Error> {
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
                ) -> Result<(), Error> {
                    rows::run(key, call, shape, contract, workers)
                }
                return held(K::TYPE, call.reinterpret_keys(), shape, contract, workers);
            })*
            unreachable!("each type of key is held as one of these")
        }
    };
}
select_rows! {
    U8 | I8 => u8, U16 | I16 => u16, U32 | I32 => u32, U64 | I64 => u64, F16 | BF16 => f16, F32 => f32, F64 => f64
}
