//! The bound stage, which estimates a threshold that the k best keys pass and few other keys do. The estimate
//! comes either from one block's [`sample`] of the keys, or from a larger [`group_sample`] that many blocks
//! take together.

pub mod group_sample;
pub mod sample;
