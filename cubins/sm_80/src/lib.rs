//! The cubins of `cluster-topk` for sm_80. They have a package of their own, so that none comes near the 10
//! MB that crates.io allows.
//!
//! This crate has no items. The build script of `cluster-topk` embeds each file of the folder `modules` that
//! belongs to the library's PTX.
#![no_std]
