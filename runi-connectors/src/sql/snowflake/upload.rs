//! Uploads staged rows to the stage of a temporary table, as JSON lines in which every value is a
//! string.
//!
//! `put` only returns the destination. The client encrypts the file, and uploads it to the
//! account's cloud storage.

use super::client::{SnowflakeClient, StatementMode, text};
use super::http::{RequestKind, SnowflakeHttp, invalid_response};
use crate::sql::session::{StagedColumn, StagedRows};
use crate::sql::values::{self, BoundValue as Cell};
use aes::cipher::block_padding::Pkcs7;
use aes::cipher::consts::U16;
use aes::cipher::{BlockCipherEncrypt, BlockModeEncrypt, KeyInit, KeyIvInit};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use runi_model::types::DataType;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::io::{self, Write};
use ureq::http::Request;
use zeroize::Zeroizing;

/// The size of a file before it is compressed. A warehouse loads several files at a time, and each
/// one is in memory here.
const FILE_BYTES: usize = 32 << 20;

const BLOCK: usize = 16;

/// Uploads the rows for `table`, and returns their number. The key of each value is `c` and the
/// index of its column.
pub(super) fn rows(
    client: &SnowflakeClient,
    table: &str,
    rows: &StagedRows<'_>,
    columns: &[StagedColumn<'_>],
) -> io::Result<i64> {
    let (mut lines, mut count) = (Vec::new(), 0);
    let put = |lines: &mut Vec<u8>, count: i64| {
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(lines)?;
        lines.clear();
        let name = format!("rows_{count}.json.gz");
        let sql = format!(
            "put 'file:///runi/{name}' @%{table} auto_compress = false source_compression = gzip \
             overwrite = true"
        );
        send(
            &client.http,
            &client
                .submit(&sql, StatementMode::Put, Some(rows.interrupt))?
                .data()?,
            &name,
            packed.finish()?,
        )
    };

    values::each_row(rows, "+00:00", |row| {
        let mut start = '{';
        for (at, (cell, column)) in row.iter().zip(columns).enumerate() {
            write!(lines, "{start}\"c{at}\":")?;
            start = ',';
            match *cell {
                Cell::Null => write!(lines, "null")?,
                Cell::Integer(value) if *column.ty == DataType::Boolean => {
                    write!(lines, "\"{}\"", value != 0)?
                }
                Cell::Integer(value) => write!(lines, "\"{value}\"")?,
                Cell::Float(value) => write!(lines, "\"{value:e}\"")?,
                Cell::Text(value) => serde_json::to_writer(&mut lines, value)?,
                Cell::Bytes(value) => write!(lines, "\"{}\"", hex::encode(value))?,
            }
        }

        lines.extend_from_slice(b"}\n");
        count += 1;
        if lines.len() >= FILE_BYTES {
            put(&mut lines, count)
        } else {
            Ok(())
        }
    })?;

    if !lines.is_empty() {
        put(&mut lines, count)?;
    }
    Ok(count)
}

/// What the server needs to decrypt a file. The store keeps it beside the file.
struct EncryptionEnvelope {
    /// The key of the file, encrypted with that of the stage, in Base64.
    key: String,
    iv: String,
    /// Tells which key of the stage that was.
    material: String,
}

/// Encrypts a file with a new key. The algorithms are those that the server expects.
fn encrypt(material: &Value, file: &mut Vec<u8>) -> io::Result<EncryptionEnvelope> {
    fn with<C: BlockCipherEncrypt<BlockSize = U16> + KeyInit>(
        master: &[u8],
        key: &mut Vec<u8>,
        iv: &[u8],
        file: &mut Vec<u8>,
    ) -> Option<()> {
        // PKCS #7 fills the last block with the number of its missing bytes.
        let pad = |bytes: &mut Vec<u8>| {
            let length = bytes.len();
            let missing = BLOCK - length % BLOCK;
            bytes.resize(length + missing, missing as u8);
            length
        };
        let length = pad(file);
        cbc::Encryptor::<C>::new_from_slices(key, iv)
            .ok()?
            .encrypt_padded::<Pkcs7>(file, length)
            .ok()?;
        pad(key);
        let cipher = C::new_from_slice(master).ok()?;
        for block in key.chunks_mut(BLOCK) {
            cipher.encrypt_block(<&mut aes::Block>::try_from(block).ok()?);
        }
        Some(())
    }

    let master = Zeroizing::new(
        BASE64_STANDARD
            .decode(text(material, "queryStageMasterKey"))
            .map_err(|_| invalid_response())?,
    );
    let mut key = Zeroizing::new(vec![0; master.len()]);
    let mut iv = [0; BLOCK];
    getrandom::fill(&mut key)
        .and_then(|()| getrandom::fill(&mut iv))
        .map_err(|error| io::Error::other(error.to_string()))?;

    match master.len() {
        16 => with::<aes::Aes128>(&master, &mut key, &iv, file),
        24 => with::<aes::Aes192>(&master, &mut key, &iv, file),
        _ => with::<aes::Aes256>(&master, &mut key, &iv, file),
    }
    .ok_or_else(invalid_response)?;

    let id = material
        .get("smkId")
        .map(|id| id.as_str().map_or_else(|| id.to_string(), str::to_owned));
    let material = json!({
        "queryId": text(material, "queryId"),
        "smkId": id,
        "keySize": (master.len() * 8).to_string(),
    });
    Ok(EncryptionEnvelope {
        key: BASE64_STANDARD.encode(key.as_slice()),
        iv: BASE64_STANDARD.encode(iv),
        material: material.to_string(),
    })
}

impl EncryptionEnvelope {
    /// The names and the values of the metadata, for S3 or for the other stores.
    fn metadata(self, is_s3: bool) -> Vec<(&'static str, String)> {
        if is_s3 {
            return vec![
                ("x-amz-key", self.key),
                ("x-amz-iv", self.iv),
                ("x-amz-matdesc", self.material),
            ];
        }
        let data = json!({
            "EncryptionMode": "FullBlob",
            "WrappedContentKey": {"KeyId": "symmKey1", "EncryptedKey": self.key, "Algorithm": "AES_CBC_256"},
            "EncryptionAgent": {"Protocol": "1.0", "EncryptionAlgorithm": "AES_CBC_256"},
            "ContentEncryptionIV": self.iv,
            "KeyWrappingMetadata": {"EncryptionLibrary": "Java 5.3.0"},
        });
        vec![
            ("encryptiondata", data.to_string()),
            ("matdesc", self.material),
        ]
    }
}

/// Where a file goes, and what the store needs apart from its metadata.
struct UploadDestination {
    url: String,
    /// The start of the headers with metadata.
    prefix: &'static str,
    /// The name of the metadata with the digest of the plain file.
    digest: &'static str,
    header: Option<(&'static str, String)>,
    /// S3 needs a signature.
    credential: Option<AwsCredential>,
}

fn destination(stage: &Value, name: &str) -> io::Result<UploadDestination> {
    let secret = |name: &str| {
        stage
            .get("creds")
            .map_or("", |all| text(all, name))
            .to_owned()
    };
    let is_set = |name: &str| stage.get(name).and_then(Value::as_bool) == Some(true);
    let (bucket, path) = bucket_and_path(stage, name);
    let region = text(stage, "region");
    let endpoint = text(stage, "endPoint")
        .trim_start_matches("https://")
        .trim_end_matches('/');
    let of_google = |url, header| UploadDestination {
        url,
        prefix: "x-goog-meta-",
        digest: "sfc-digest",
        header,
        credential: None,
    };

    Ok(match text(stage, "locationType") {
        "S3" => {
            let host = match endpoint {
                "" if region.starts_with("cn-") => format!("s3.{region}.amazonaws.com.cn"),
                "" => format!("s3.{region}.amazonaws.com"),
                _ => endpoint.to_owned(),
            };
            let token = Some(secret("AWS_TOKEN")).filter(|token| !token.is_empty());
            let credential = AwsCredential {
                key_id: secret("AWS_KEY_ID"),
                secret_key: secret("AWS_SECRET_KEY"),
                token,
            };
            // The signing library would panic on a string that is invalid in a header.
            if !format!("{region}{}{}", credential.key_id, secret("AWS_TOKEN"))
                .bytes()
                .all(|byte| byte.is_ascii_graphic())
            {
                return Err(invalid_response());
            }
            let url = format!("https://{bucket}.{host}/{path}");
            UploadDestination {
                url,
                prefix: "x-amz-meta-",
                digest: "sfc-digest",
                header: None,
                credential: Some(credential),
            }
        }
        "AZURE" => {
            let account = text(stage, "storageAccount");
            let host = endpoint.trim_start_matches("blob.");
            let url = format!(
                "https://{account}.blob.{host}/{bucket}/{path}?{}",
                secret("AZURE_SAS_TOKEN").trim_start_matches('?')
            );
            let header = Some(("x-ms-blob-type", "BlockBlob".to_owned()));
            UploadDestination {
                url,
                prefix: "x-ms-meta-",
                digest: "sfcdigest",
                header,
                credential: None,
            }
        }
        "GCS" if secret("GCS_ACCESS_TOKEN").is_empty() => {
            of_google(text(stage, "presignedUrl").to_owned(), None)
        }
        "GCS" => {
            let region = region.to_ascii_lowercase();
            let start = match endpoint {
                "" if is_set("useVirtualUrl") => format!("{bucket}.storage.googleapis.com"),
                "" if is_set("useRegionalUrl") || region == "me-central2" => {
                    format!("storage.{region}.rep.googleapis.com/{bucket}")
                }
                "" => format!("storage.googleapis.com/{bucket}"),
                _ if is_set("useVirtualUrl") => endpoint.to_owned(),
                _ => format!("{endpoint}/{bucket}"),
            };
            of_google(
                format!("https://{start}/{path}"),
                Some((
                    "authorization",
                    format!("Bearer {}", secret("GCS_ACCESS_TOKEN")),
                )),
            )
        }
        other => {
            return Err(io::Error::other(format!(
                "the stage is in a store of the kind `{other}`, which Runi does not know"
            )));
        }
    })
}

/// Uploads a file to the destination in the `put` response.
fn send(http: &SnowflakeHttp, response: &Value, name: &str, mut file: Vec<u8>) -> io::Result<()> {
    let stage = response.get("stageInfo").ok_or_else(invalid_response)?;
    let UploadDestination {
        url,
        prefix,
        digest,
        header,
        credential,
    } = destination(stage, name)?;
    let url = http.address(&url)?;

    let mut metadata = vec![(digest, BASE64_STANDARD.encode(Sha256::digest(&file)))];
    if let Some(material) = response
        .get("encryptionMaterial")
        .filter(|material| material.is_object())
    {
        metadata.extend(encrypt(material, &mut file)?.metadata(credential.is_some()));
    }

    let sent = http.send(RequestKind::Transfer, |_| {
        let request = Request::put(url.as_str()).header("content-type", "application/octet-stream");
        let request = header.iter().fold(request, |request, (name, value)| {
            request.header(*name, value.as_str())
        });
        let request = metadata.iter().fold(request, |request, (name, value)| {
            request.header(format!("{prefix}{name}"), value.as_str())
        });
        let mut request = request
            .body(HttpRequestBody::empty())
            .map_err(|_| invalid_response())?;

        if let Some(credential) = &credential {
            AwsAuthorizer::new(credential, "s3", text(stage, "region"))
                .with_sign_payload(false)
                .authorize(&mut request, None);
        }
        Ok(request.map(|_| file.as_slice()))
    });
    sent.map(drop)
}

/// The bucket of a stage, and the percent-encoded path of the file `name` in it.
fn bucket_and_path<'a>(stage: &'a Value, name: &str) -> (&'a str, String) {
    let (bucket, directory) = text(stage, "location")
        .split_once('/')
        .unwrap_or((text(stage, "location"), ""));
    let path = format!(
        "{directory}{}{name}",
        if directory.is_empty() || directory.ends_with('/') {
            ""
        } else {
            "/"
        }
    );
    let path: String = url::form_urlencoded::byte_serialize(path.as_bytes())
        .collect::<String>()
        .replace("%2F", "/")
        .replace('+', "%20");
    (bucket, path)
}
