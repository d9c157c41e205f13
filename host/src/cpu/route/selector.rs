//! The engine's own selection, as the router calls it.

use crate::args::Argument;
use crate::call::{Call, EligibilityOptions, EnvSpec, PayloadOut};
use crate::cpu::engine::Cpu;
use crate::cpu::runtime::parallel::Pool;
use crate::error::Error;
use crate::key::{Direction, NanOrder};
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::requirement::Contract;
use crate::segments::Segments;
use cluster_topk_abi::selector::BackendOverride;

type SelectionCall<'i, 'o> = Call<'i, 'o, f32, HostMemory>;

/// It runs on the calling thread, which is a worker already.
#[derive(Clone, Copy)]
pub(super) struct RouterSelector(pub(super) fn(&Cpu, SelectionCall<'_, '_>, &EnvSpec) -> Result<(), Error>);

impl RouterSelector {
    pub(super) fn select_largest_keys<S>(
        self,
        rows: Segments<'_, f32, HostMemory, S>,
        k: usize,
        out: &mut [f32],
    ) -> Result<(), Error> {
        self.run(
            Call { keys_out: Some(out), ..selection_call(Direction::Largest, rows, k) },
            Contract::DEFAULT,
        )
    }

    pub(super) fn select_indices<S>(
        self,
        direction: Direction,
        rows: Segments<'_, f32, HostMemory, S>,
        k: usize,
        contract: Contract,
        out: &mut [u32],
    ) -> Result<(), Error> {
        self.run(
            Call { payload: PayloadOut::Index(IndexOut::U32(out)), ..selection_call(direction, rows, k) },
            contract,
        )
    }

    fn run(self, call: SelectionCall<'_, '_>, contract: Contract) -> Result<(), Error> {
        self.0(
            &Cpu { pool: Pool::SINGLE_THREADED },
            call,
            &EnvSpec { contract, backend: BackendOverride::Automatic },
        )
    }
}

fn selection_call<'i, 'o, S>(
    direction: Direction,
    rows: Segments<'i, f32, HostMemory, S>,
    k: usize,
) -> SelectionCall<'i, 'o> {
    let (keys, form, element_stride) = rows.lower();
    // The experts of groups that are left out have a negative NaN, which must come last.
    let eligibility = EligibilityOptions::with_nan_order(NanOrder::BySignAndPayload);
    Call { element_stride, eligibility, ..Call::new(keys, form, direction, k.lower()) }
}
