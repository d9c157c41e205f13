//! Mutation testing of the kernels' synchronisation.
//!
//! Each launch is run again once per *mutation*. A mutation removes one barrier, fence or wait for copies, or
//! narrows the scope of one atomic operation. The mutation is *noticed* if the emulator then reports a fault.
//!
//! Each such run appends a row `KERNEL,LINE,OPERATION,NOTICED` to the file that `EMULATED_MUTATIONS` names.
//! A mutation that was noticed is not tried again.

use crate::driver::Driver;
use cluster_topk_emulate::{Mutation, Op, Report};
use std::collections::HashMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

/// The maximum number of launches in which one mutation is tried.
const TRIES: u32 = 4;

/// How often each mutation has been tried, by kernel name and PTX line.
pub(crate) type Tries = HashMap<(String, u32), u32>;

fn file() -> Option<PathBuf> {
    std::env::var_os("EMULATED_MUTATIONS").map(PathBuf::from)
}

pub(crate) fn is_enabled_for(kernel: &str) -> bool {
    let is_named = |text: String| text.split_whitespace().any(|word| word == kernel);
    file().is_some() && std::env::var("EMULATED_MUTATED").map_or(true, is_named)
}

impl Driver {
    /// Returns a copy of the contents of every allocation.
    pub(crate) fn contents(&self) -> Vec<Vec<u8>> {
        self.buffers.values().map(|allocation| self.memory.bytes(allocation.buffer).to_vec()).collect()
    }

    fn restore(&mut self, contents: &[Vec<u8>]) {
        for (allocation, bytes) in self.buffers.values().zip(contents) {
            self.memory.bytes_mut(allocation.buffer).copy_from_slice(bytes);
        }
    }

    /// Tries the mutations of the sites in `report`, which comes from an unmutated launch of `kernel`.
    ///
    /// `before` is the memory's contents before that launch, and `fails` runs the launch with a mutation and
    /// returns whether it faulted. Afterwards the memory again holds the results of the unmutated launch.
    pub(crate) fn mutate(
        &mut self,
        kernel: &str,
        report: &Report,
        before: &[Vec<u8>],
        fails: impl Fn(&mut Self, Mutation) -> bool,
    ) {
        let (after, mut rows) = (self.contents(), String::new());
        // Removing a cluster barrier's arrival also removes its wait.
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
