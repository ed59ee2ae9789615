//! Compiled recipes at the end of the program's own file, so that the first start of a node
//! compiles nothing.
//!
//! Each one is compressed with zstd and followed by its id (32 bytes), its length (8 bytes,
//! little-endian) and `MARK`, so they are found from the end. The system's loader ignores all of
//! this. Not here: checking the code, which the engine does.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt,
};

use quorate_model::PluginId;

/// The running program, even after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";

const MARK: [u8; 16] = *b"quorate recipe 1";
const TRAILER_BYTES: usize = 32 + 8 + MARK.len();

/// Far more than the machine code of any standard recipe. A damaged length allocates no more.
const CODE_MAX_BYTES: u64 = 64 << 20;

/// A high level takes longer to write, but not to read.
const ZSTD_LEVEL: i32 = 19;

/// Writes a copy of this program that contains these components as machine code.
///
/// Errors: those of reading and writing; a component is refused.
pub fn write_program<'a>(
    out: &mut File,
    components: impl IntoIterator<Item = &'a [u8]>,
) -> io::Result<()> {
    io::copy(&mut File::open(PROGRAM)?, out)?;
    for component in components {
        let (plugin, code) =
            quorate_plugin_host::precompile(component).map_err(io::Error::other)?;
        if find(plugin).is_none_or(|contained| contained != code) {
            append(out, plugin, &code)?;
        }
    }
    Ok(())
}

fn append(out: &mut File, plugin: PluginId, code: &[u8]) -> io::Result<()> {
    let compressed = zstd::bulk::compress(code, ZSTD_LEVEL)?;
    out.write_all(
        &[&compressed[..], &plugin.0, &(compressed.len() as u64).to_le_bytes(), &MARK].concat(),
    )
}

/// Returns the machine code of a component, if this program contains it.
pub(super) fn find(plugin: PluginId) -> Option<Vec<u8>> {
    find_in(&File::open(PROGRAM).ok()?, plugin)
}

fn find_in(file: &File, plugin: PluginId) -> Option<Vec<u8>> {
    let mut at = file.metadata().ok()?.len();
    loop {
        let mut trailer = [0; TRAILER_BYTES];
        at = at.checked_sub(TRAILER_BYTES as u64)?;
        file.read_exact_at(&mut trailer, at).ok()?;
        let (id, length) = trailer.strip_suffix(&MARK)?.split_last_chunk()?;
        let length = u64::from_le_bytes(*length);
        at = at.checked_sub(length)?;
        if id == plugin.0 {
            let mut compressed = vec![0; usize::try_from(length).ok()?];
            file.read_exact_at(&mut compressed, at).ok()?;
            // A buffer that grows would leave several times the size behind in the allocator.
            let size = zstd::zstd_safe::get_frame_content_size(&compressed).ok()??;
            return zstd::bulk::decompress(&compressed, size.min(CODE_MAX_BYTES) as usize).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_code_is_found_by_its_id_unless_it_is_cut_off() -> io::Result<()> {
        let mut file = tempfile::tempfile()?;
        let [first, second, other] = [1, 2, 3].map(|byte| PluginId([byte; 32]));
        file.write_all(&[7; 100])?;
        append(&mut file, first, b"one")?;
        append(&mut file, second, b"two")?;
        assert_eq!(
            [first, second, other].map(|id| find_in(&file, id)),
            [Some(b"one".into()), Some(b"two".into()), None]
        );
        for length in (0..file.metadata()?.len()).rev() {
            file.set_len(length)?;
            assert_eq!(find_in(&file, second), None);
        }
        Ok(())
    }
}
