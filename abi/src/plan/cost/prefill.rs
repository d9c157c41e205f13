//! The costs of the prefill kernel.

/// How long parts of its launch take, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PrefillCosts {
    /// Any launch.
    pub launch: u64,
    /// A multiprocessor's time for what each warp of a row executes, whatever the row's length.
    pub warp: u64,
    /// Its time for 1,024 keys.
    pub kilo_key: u64,
    /// The memory's time for a MiB of keys.
    pub mebibyte: u64,
    /// That for 1,048,576 selected items.
    pub mebi_item: u64,
    /// What writing their keys adds.
    pub mebi_written_key: u64,
    /// What a MiB of keys adds if the selected ones are written: the kernel reads these a second time.
    pub reread_mebibyte: u64,
    /// What a block takes for any row.
    pub row: u64,
    /// What each key of a thread adds to that, over the vectors that the thread has in flight.
    pub key_in_flight: u64,
    /// What it adds besides.
    pub key: u64,
    /// What each item of a thread adds.
    pub item: u64,
    /// What writing its key adds.
    pub written_key: u64,
    /// The percent of a full row's time for which the last blocks run alone.
    pub tail_percent: u64,
}
