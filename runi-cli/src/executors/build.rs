//! Identifies this program, so that a driver can reject executors that may compute other results.
//!
//! The version is not enough: builds of one version can have other sources or Cargo features.

use crate::error::CommandError;
use elf::endian::AnyEndian;
use elf::{ElfStream, ParseError};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::PathBuf;

/// The path of this program.
///
/// # Errors
/// If the system does not report it.
pub(super) fn program() -> Result<PathBuf, CommandError> {
    std::env::current_exe().map_err(CommandError::io("find the program", "runi"))
}

/// An ID that all copies of this program share. It reads the whole file, unless the linker has
/// already hashed it.
///
/// # Errors
/// If the file cannot be read, for example because it was replaced.
pub(crate) fn of_content() -> Result<String, CommandError> {
    let path = program()?;
    let digest = File::open(&path).and_then(content_digest);
    Ok(describe(&digest.map_err(CommandError::io("read", &path))?))
}

fn content_digest(mut file: impl Read + Seek) -> io::Result<blake3::Hash> {
    match build_id_note(&mut file) {
        Ok(Some(note)) => Ok(blake3::hash(&note)),
        // Hashing the file instead would make this copy look like another build.
        Err(ParseError::IOError(error)) => Err(error),
        Ok(None) | Err(_) => {
            file.rewind()?;
            Ok(blake3::Hasher::new().update_reader(file)?.finalize())
        }
    }
}

/// The note with the [build ID](https://sourceware.org/binutils/docs/ld/Options.html#index-_002d_002dbuild_002did)
/// of an ELF file, if the linker has written one. Other formats are an error.
fn build_id_note(file: impl Read + Seek) -> Result<Option<Vec<u8>>, ParseError> {
    let mut file = ElfStream::<AnyEndian, _>::open_stream(file)?;
    let Some(&section) = file.section_header_by_name(".note.gnu.build-id")? else {
        return Ok(None);
    };

    let (note, _) = file.section_data(&section)?;
    Ok(Some(note.to_vec()))
}

/// An ID that is only shared by processes that were started from this very file. It never reads the
/// file, as [`of_content`] may.
///
/// # Errors
/// If the file no longer exists.
pub(crate) fn of_file() -> Result<String, CommandError> {
    let path = program()?;
    let metadata = std::fs::metadata(&path).map_err(CommandError::io("read", &path))?;

    // An upgrade replaces the file, and can keep its size and modification time.
    #[cfg(unix)]
    let inode = std::os::unix::fs::MetadataExt::ino(&metadata);
    #[cfg(not(unix))]
    let inode = 0;

    let version = (&path, inode, metadata.len(), metadata.modified().ok());
    Ok(describe(&blake3::hash(format!("{version:?}").as_bytes())))
}

fn describe(digest: &blake3::Hash) -> String {
    let digest = digest.to_hex();
    let short = digest.get(..16).unwrap_or_default();
    format!("Runi {} (build {short})", env!("CARGO_PKG_VERSION"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Cursor, SeekFrom};

    const CONTENT: &[u8] = b"a program in another format than ELF";

    /// A file whose first read fails.
    struct FlakyFile {
        content: Cursor<&'static [u8]>,
        error: Option<io::Error>,
    }

    impl Read for FlakyFile {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            match self.error.take() {
                Some(error) => Err(error),
                None => self.content.read(buffer),
            }
        }
    }

    impl Seek for FlakyFile {
        fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
            self.content.seek(position)
        }
    }

    #[test]
    fn a_read_error_is_not_mistaken_for_a_missing_build_id() {
        let digest = content_digest(Cursor::new(CONTENT));
        assert_eq!(digest.unwrap(), blake3::hash(CONTENT));

        let digest = content_digest(FlakyFile {
            content: Cursor::new(CONTENT),
            error: Some(io::ErrorKind::TimedOut.into()),
        });
        assert_eq!(digest.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
