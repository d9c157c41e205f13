//! Prepares the input keys for a selection, and writes its results.
//!
//! | module | subject |
//! | --- | --- |
//! | [`gather`] | copies strided segments to contiguous memory |
//! | [`eligible`] | applies masks, magnitudes, skipped keys and always-selected keys |
//! | [`output`] | writes items to output rows |
//! | [`axis`] | stages the rows of outputs whose items are strided |
//! | [`finish`] | pads a row, writes its item count, and maps its indices |

pub(super) mod axis;
pub(super) mod eligible;
pub(super) mod finish;
pub(super) mod gather;
pub(super) mod output;
