//! Lets the router call the engine's ordinary selection on rows of `f32`.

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

/// A pointer to the engine's selection for `f32`. The selection runs single-threaded, because the router has
/// already distributed the tokens over the threads.
#[derive(Clone, Copy)]
pub(super) struct RouterSelector(pub(super) fn(&Cpu, SelectionCall<'_, '_>, &EnvSpec) -> Result<(), Error>);

impl RouterSelector {
    /// Writes the `k` largest keys of each row to `out`, in descending order.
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

    /// Writes the indices of the `k` best keys of each row to `out`.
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
    // The experts of excluded groups have a negative NaN as their key, which must be smaller than all other
    // keys.
    let eligibility = EligibilityOptions::with_nan_order(NanOrder::BySignAndPayload);
    Call { element_stride, eligibility, ..Call::new(keys, form, direction, k.lower()) }
}
