//! What is written for a segment.

pub mod writer;
