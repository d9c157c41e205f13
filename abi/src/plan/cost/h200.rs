//! Fitted to the measurements in `benches/fit/`. `cargo xtask plan fit` writes this file.

use super::{CostModel, FilterCosts, Time};

pub(super) const MODEL: CostModel = CostModel {
    wave: Time { alone: 101, sharing: 129 },
    resident_chunk: Time { alone: 10, sharing: 20 },
    streamed_chunk: Time { alone: 10, sharing: 14 },
    every_pass_chunk: Time { alone: 31, sharing: 70 },
    large_k_wave: Time { alone: 118, sharing: 136 },
    large_k_chunk: [
        Time { alone: 57, sharing: 105 },
        Time { alone: 37, sharing: 53 },
        Time { alone: 20, sharing: 36 },
    ],
    unit: 100,
    grid_wave: 16002,
    grid_kib: 32,
    grid_kilo_item: 6872,
    grid_overflow_kib: 169,
    held_workspace: 10200,
    filter: FilterCosts {
        fixed: 8636,
        doubling: 249,
        kilo_item: 3724,
        mebibyte: Time { alone: 35967, sharing: 34775 },
    },
};
