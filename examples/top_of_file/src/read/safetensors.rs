//! Reads `.safetensors` files.

use super::choose::choose;
use crate::error::ReadError;
use crate::table::{Entry, Shape, Table, zeros};
use cluster_topk::half::{bf16, f16};
use safetensors::Dtype;
use safetensors::tensor::Metadata;
use std::io::{Read, Seek, SeekFrom};

/// Reads one tensor of a file of `bytes` bytes, and skips the others.
///
/// The file holds the length of the header, the header, and the tensors. The library checks that the header
/// fits itself.
pub(super) fn read(mut reader: impl Read + Seek, bytes: u64, name: Option<&str>) -> Result<Table, ReadError> {
    let require = |required| (required <= bytes).ok_or(ReadError::Truncated { required, given: bytes });
    require(8)?;
    let mut length = [0; 8];
    reader.read_exact(&mut length)?;
    let start = u64::from_le_bytes(length).saturating_add(8);
    require(start)?;
    let header: Metadata = serde_json::from_reader(reader.by_ref().take(start - 8))
        .map_err(|e| ReadError::Header(e.to_string()))?;
    require(start.saturating_add(header.data_len() as u64))?;

    let tensors = header.tensors().into_iter().collect();
    let tensor = choose(&tensors, name, |tensor| format!("  {} {:?}", tensor.dtype, tensor.shape))?;
    let shape = Shape::new(&tensor.shape.iter().map(|&size| size as u64).collect::<Vec<_>>())?;
    reader.seek(SeekFrom::Start(start + tensor.data_offsets.0 as u64))?;
    let entries = match tensor.dtype {
        Dtype::U8 => entries::<u8>(reader, &shape)?.into(),
        Dtype::U16 => entries::<u16>(reader, &shape)?.into(),
        Dtype::U32 => entries::<u32>(reader, &shape)?.into(),
        Dtype::U64 => entries::<u64>(reader, &shape)?.into(),
        Dtype::I8 => entries::<i8>(reader, &shape)?.into(),
        Dtype::I16 => entries::<i16>(reader, &shape)?.into(),
        Dtype::I32 => entries::<i32>(reader, &shape)?.into(),
        Dtype::I64 => entries::<i64>(reader, &shape)?.into(),
        Dtype::F16 => entries::<f16>(reader, &shape)?.into(),
        Dtype::BF16 => entries::<bf16>(reader, &shape)?.into(),
        Dtype::F32 => entries::<f32>(reader, &shape)?.into(),
        Dtype::F64 => entries::<f64>(reader, &shape)?.into(),
        other => return Err(ReadError::Type(other.to_string())),
    };
    Ok(Table { shape, entries })
}

/// Reads little-endian entries straight into their vector.
fn entries<K: Entry>(mut reader: impl Read, shape: &Shape) -> Result<Vec<K>, ReadError> {
    let mut entries = zeros(shape.len())?;
    // In parts, so that the progress bar moves.
    for part in bytemuck::cast_slice_mut(&mut entries).chunks_mut(1 << 20) {
        reader.read_exact(part)?;
        if cfg!(target_endian = "big") {
            part.chunks_mut(size_of::<K>()).for_each(<[u8]>::reverse);
        }
    }
    Ok(entries)
}
