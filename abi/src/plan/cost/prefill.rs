//! The costs of the prefill kernel. They are estimates: they were fitted to 104 timings on an H200 of a
//! prototype in CUDA that takes the same steps, which they miss by 9 % (root mean square).

/// Times are in nanoseconds.
pub(in crate::plan) struct PrefillCosts {
    pub launch: u64,
    /// A multiprocessor's time for what each warp of a row executes, whatever the row's length.
    pub warp: u64,
    /// The memory's time for a MiB of keys and indices.
    pub mebibyte: u64,
    /// What a block takes for any row.
    pub row: u64,
    /// What each key of a thread adds to that, over the vectors that the thread has in flight.
    pub key_in_flight: u64,
    /// What it adds besides.
    pub key: u64,
    /// What each item of a thread adds.
    pub item: u64,
    /// The percent of a full row's time for which the last blocks run alone.
    pub tail_percent: u64,
    /// The kernel beside the prototype, which serves fewer calls.
    pub margin_percent: u64,
}

pub(in crate::plan) const PREFILL: PrefillCosts = PrefillCosts {
    launch: 2315,
    warp: 115,
    mebibyte: 295,
    row: 553,
    key_in_flight: 69,
    key: 28,
    item: 90,
    tail_percent: 59,
    margin_percent: 115,
};
