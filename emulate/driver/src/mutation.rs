//! Runs each launch again without one of its barriers, fences or waits for copies, or with an atomic
//! operation of a narrower scope, and records whether that is a fault.
//!
//! The file that `EMULATED_MUTATIONS` names gets a row `KERNEL,LINE,OPERATION,NOTICED` for each such run. A
//! mutation that was noticed is not run again.

use crate::driver::Driver;
use cluster_topk_emulate::{Mutation, Op, Report};
use std::collections::HashMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

/// The launches in which a mutation is tried.
const TRIES: u32 = 4;

/// How often each line of each kernel has been tried.
pub(crate) type Tries = HashMap<(String, u32), u32>;

fn file() -> Option<PathBuf> {
    std::env::var_os("EMULATED_MUTATIONS").map(PathBuf::from)
}

pub(crate) fn is_wanted(kernel: &str) -> bool {
    let is_named = |text: String| text.split_whitespace().any(|word| word == kernel);
    file().is_some() && std::env::var("EMULATED_MUTATED").map_or(true, is_named)
}

impl Driver {
    /// What all buffers hold.
    pub(crate) fn contents(&self) -> Vec<Vec<u8>> {
        self.buffers.values().map(|allocation| self.memory.bytes(allocation.buffer).to_vec()).collect()
    }

    fn restore(&mut self, contents: &[Vec<u8>]) {
        for (allocation, bytes) in self.buffers.values().zip(contents) {
            self.memory.bytes_mut(allocation.buffer).copy_from_slice(bytes);
        }
    }

    /// Mutates what a launch of `kernel` has reported, which began with the contents `before`. Leaves the
    /// memory as that launch has.
    pub(crate) fn mutate(
        &mut self,
        kernel: &str,
        report: &Report,
        before: &[Vec<u8>],
        fails: impl Fn(&mut Self, Mutation) -> bool,
    ) {
        let (after, mut rows) = (self.contents(), String::new());
        // A wait goes with its arrival.
        let removed = report.sites.iter().filter(|site| site.op != Op::ClusterWait);
        let removed = removed.map(|&site| (site, Mutation::Remove(site)));
        for (site, mutation) in
            removed.chain(report.scoped.iter().map(|&site| (site, Mutation::Weaken(site))))
        {
            let key = (kernel.to_owned(), site.line);
            let tries = self.tries.get(&key).copied().unwrap_or(0);
            if tries < TRIES {
                self.restore(before);
                let is_noticed = fails(self, mutation);
                self.tries.insert(key, if is_noticed { TRIES } else { tries + 1 });
                rows += &format!("{kernel},{},{},{is_noticed}\n", site.line, site.op.name());
            }
        }
        self.restore(&after);
        let file = file().map(|path| OpenOptions::new().create(true).append(true).open(path));
        if let Some(Err(error)) = file.map(|file| file?.write_all(rows.as_bytes())) {
            eprintln!("emulated driver: EMULATED_MUTATIONS: {error}");
        }
    }
}
