//! Writes the selected entries.

use crate::table::Entry;
use npyz::WriterBuilder;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

/// A line for each entry; `k` entries are a row.
pub(crate) fn csv<K: Entry>(out: &mut dyn Write, k: usize, keys: &[K], indices: &[u32]) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    writeln!(out, "row,rank,index,key")?;
    for (i, (key, index)) in keys.iter().zip(indices).enumerate() {
        writeln!(out, "{},{},{index},{key}", i / k, i % k)?;
    }
    out.flush()
}

/// `values.npy` and `indices.npy` in `folder`, both of the shape `leading` × `k`.
pub(crate) fn npy<K: Entry>(
    folder: &Path,
    leading: &[u64],
    k: usize,
    keys: &[K],
    indices: &[u32],
) -> Result<(), Box<dyn Error>> {
    let shape = [leading, &[k as u64]].concat();
    fs::create_dir_all(folder)
        .and_then(|()| array(&folder.join("values.npy"), &shape, keys.iter().map(|key| key.stored())))
        .and_then(|()| array(&folder.join("indices.npy"), &shape, indices.iter().copied()))
        .map_err(|e| format!("{}: {e}", folder.display()).into())
}

fn array<T: npyz::AutoSerialize>(
    path: &Path,
    shape: &[u64],
    entries: impl Iterator<Item = T>,
) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    let mut writer = npyz::WriteOptions::new().default_dtype().shape(shape).writer(&mut file).begin_nd()?;
    writer.extend(entries)?;
    writer.finish()?;
    file.flush()
}
