//! `quorate image push`: reads an image from the engine, and sends the missing layers over the CLI's own connection.

use std::collections::BTreeMap;
use std::io::{self, Cursor, IsTerminal as _, Read, Seek, Write as _};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response};
use quorate_blobstore::{Digest, sha256};
use quorate_client::{Client, DEFAULT_TIMEOUT};
use quorate_operations::{admin, ecr};
use quorate_presentation::bytes;
use quorate_services::ecr::manifest::{Manifest, OCI_MANIFEST};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::archive::Archive;
use crate::commands::machines::registry::authorization;
use crate::commands::workloads::owner::Intended;
use crate::failure::{Exit, Failure};
use crate::response::Requests;

const PIECE_BYTES: u64 = 8 << 20;
/// The timeouts allow for uploading a chunk over a slow link, and for the nodes to replicate a whole layer.
const PIECE_TIMEOUT: Duration = Duration::from_mins(5);
const FINISH_TIMEOUT: Duration = Duration::from_hours(1);
/// Attempts for each push. After a node fails, the next attempt uses another node.
const ATTEMPTS: usize = 3;
/// The number of recent images that are searched for matching layers, which then need not be compressed again.
const COMPARED_IMAGES: usize = 5;
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pushed {
    /// The image reference to use in task definitions.
    pub(crate) image: String,
    pub(crate) digest: Digest,
    sent_bytes: u64,
}

pub(crate) async fn push(
    client: &Client,
    source: &str,
    repository: &str,
    tag: &str,
    intended: Intended<'_>,
) -> Result<Pushed, Failure> {
    let uri = super::uri(client, repository).await?;
    let mut file = tempfile::tempfile()?;
    progress(&format!("reading {source:?} from the engine"), false);
    let exported = Box::pin(quorate_agent::export_image(
        &Default::default(),
        source,
        &mut file,
    ))
    .await;
    if !exported.map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot read {source}")).because(error)
    })? {
        return Err(Failure::new(
            Exit::NotFound,
            format!("this machine's Docker engine has no image {source}"),
        )
        .next("build or pull it first"));
    }
    intended.check_repository(client, repository).await?;
    let (digest, sent_bytes) = send(
        client,
        Content::Image(&Archive::open(file)?),
        repository,
        tag,
    )
    .await?;
    Ok(Pushed {
        image: format!("{uri}:{tag}"),
        digest,
        sent_bytes,
    })
}

#[derive(Clone, Copy)]
pub(super) enum Content<'a> {
    Image(&'a Archive),
    /// A compressed archive, and its label in progress messages.
    Files(&'a std::fs::File, &'a str),
}

/// Reads an image's ports and volumes from the registry. Returns `None` if the image is missing or is a multi-platform index.
pub(super) async fn facts(
    client: &Client,
    repository: &str,
    reference: &str,
) -> Result<Option<quorate_agent::ImageFacts>, Failure> {
    let remote = Remote::open(client, repository).await?;
    let manifest = match remote
        .request(Method::GET, &format!("manifests/{reference}"), Bytes::new())
        .await
    {
        Err(failure) if failure.code == Exit::NotFound as u8 => return Ok(None),
        other => other?,
    };
    let Some(config) = Manifest::parse(manifest.body(), None)
        .ok()
        .and_then(|it| it.config)
    else {
        return Ok(None);
    };
    let blob = remote
        .request(
            Method::GET,
            &format!("blobs/{}", config.digest),
            Bytes::new(),
        )
        .await?;
    let declared = ImageConfig::parse(blob.body()).config;
    Ok(Some(quorate_agent::ImageFacts {
        volumes: declared.volumes.into_keys().collect(),
        ports: declared.exposed_ports.into_keys().collect(),
        ..Default::default()
    }))
}

/// Returns the manifest's digest, and the bytes that were sent.
pub(super) async fn send(
    client: &Client,
    content: Content<'_>,
    repository: &str,
    tag: &str,
) -> Result<(Digest, u64), Failure> {
    let mut attempt = 1;
    loop {
        let mut remote = Remote::open(client, repository).await?;
        let sent = match content {
            Content::Image(archive) => Box::pin(remote.send_image(archive, tag)).await,
            Content::Files(file, label) => Box::pin(remote.send_files(file, label, tag)).await,
        };
        match sent {
            Ok(digest) => return Ok((digest, remote.sent_bytes)),
            Err(failure) if failure.code == Exit::Unreachable as u8 && attempt < ATTEMPTS => {
                progress("a node failed; trying again", true);
            }
            Err(failure) => return Err(failure),
        }
        client.skip_endpoint();
        attempt += 1;
    }
}

/// Prints progress. On a terminal, intermediate steps overwrite each other. Elsewhere only final steps are printed.
pub(super) fn progress(text: &str, is_final: bool) {
    let _ = match (io::stderr().is_terminal(), is_final) {
        (true, true) => writeln!(io::stderr(), "\x1b[K{text}"),
        (true, false) => write!(io::stderr(), "\x1b[K{text}\r"),
        (false, true) => writeln!(io::stderr(), "{text}"),
        (false, false) => Ok(()),
    };
}

/// The members of an OCI image's configuration that Quorate reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ImageConfig {
    config: Declared,
    rootfs: RootFileSystem,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Declared {
    volumes: BTreeMap<String, IgnoredAny>,
    exposed_ports: BTreeMap<String, IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RootFileSystem {
    /// The digests of the uncompressed layers.
    diff_ids: Vec<String>,
}

impl ImageConfig {
    fn parse(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes)
            .and_then(quorate_operations::read)
            .unwrap_or_default()
    }
}

/// A blob, as a manifest names it.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: String,
    digest: String,
    size: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NewManifest {
    schema_version: u8,
    media_type: &'static str,
    config: Descriptor,
    layers: Vec<Descriptor>,
}

fn next_piece(content: &mut impl Read) -> io::Result<Option<Bytes>> {
    let mut piece = Vec::new();
    Ok((content.take(PIECE_BYTES).read_to_end(&mut piece)? > 0).then(|| piece.into()))
}

/// An authenticated client of one repository on one node.
struct Remote<'a> {
    client: &'a Client,
    repository: &'a str,
    token: String,
    sent_bytes: u64,
}

impl<'a> Remote<'a> {
    async fn open(client: &'a Client, repository: &'a str) -> Result<Self, Failure> {
        Ok(Self {
            client,
            repository,
            token: authorization(client).await?.authorization_token,
            sent_bytes: 0,
        })
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, Failure> {
        let limit = match method {
            Method::PUT if body.is_empty() => FINISH_TIMEOUT,
            Method::PATCH => PIECE_TIMEOUT,
            _ => DEFAULT_TIMEOUT,
        };
        let head = http::Request::builder()
            .method(method)
            .uri(format!("/v2/{}/{path}", self.repository))
            .header("authorization", format!("Basic {}", self.token));
        let response = self
            .client
            .send_unsigned(head.body(body).map_err(io::Error::other)?, limit)
            .await?;
        let exit = match response.status().as_u16() {
            200..300 => return Ok(response),
            401 | 403 => Exit::NotAuthorised,
            404 => Exit::NotFound,
            429 | 500.. => Exit::Unreachable,
            _ => Exit::Failed,
        };
        let refusal: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        Err(Failure::new(
            exit,
            format!(
                "push to {}: {}",
                self.repository,
                refusal["errors"][0]["message"]
                    .as_str()
                    .unwrap_or(response.status().as_str())
            ),
        ))
    }

    async fn send_image(&mut self, archive: &Archive, tag: &str) -> Result<Digest, Failure> {
        let contents = archive.contents()?;
        let (config, names) = (
            archive.document(&contents.config)?,
            contents.layers.unwrap_or_default(),
        );
        let (ids, known, mut layers) = (
            ImageConfig::parse(&config).rootfs.diff_ids,
            self.known_layers().await.unwrap_or_default(),
            Vec::new(),
        );
        let config = self
            .send_blob(
                "config",
                "application/vnd.oci.image.config.v1+json",
                Cursor::new(config),
            )
            .await?;
        for (place, name) in names.iter().enumerate() {
            let label = format!("layer {} of {}", place + 1, names.len());
            if let Some(descriptor) = ids.get(place).and_then(|id| known.get(id)) {
                progress(&format!("{label}: already there"), true);
                layers.push(descriptor.clone());
                continue;
            }
            progress(&format!("{label}: compressing"), false);
            let (file, compression) = archive.layer(name)?;
            layers.push(
                self.send_blob(&label, &format!("{LAYER}+{compression}"), file)
                    .await?,
            );
        }
        self.send_manifest(config, layers, tag).await
    }

    async fn send_files(
        &mut self,
        file: &std::fs::File,
        label: &str,
        tag: &str,
    ) -> Result<Digest, Failure> {
        let layer = self
            .send_blob(label, &format!("{LAYER}+gzip"), file)
            .await?;
        let config = self
            .send_blob(
                "",
                "application/vnd.quorate.files.v1+json",
                Cursor::new("{}"),
            )
            .await?;
        self.send_manifest(config, vec![layer], tag).await
    }

    async fn send_manifest(
        &self,
        config: Descriptor,
        layers: Vec<Descriptor>,
        tag: &str,
    ) -> Result<Digest, Failure> {
        let manifest = NewManifest {
            schema_version: 2,
            media_type: OCI_MANIFEST,
            config,
            layers,
        };
        let manifest = Bytes::from(quorate_resources::without_nulls(&manifest).to_string());
        self.request(Method::PUT, &format!("manifests/{tag}"), manifest.clone())
            .await?;
        Ok(sha256(&manifest))
    }

    /// The descriptors of layers that a node can serve, by their uncompressed digest.
    async fn known_layers(&self) -> Result<BTreeMap<String, Descriptor>, Failure> {
        let request = admin::ListImageSummaries {
            repository_name: self.repository.to_owned(),
            max_results: Some(COMPARED_IMAGES as u64),
            ..Default::default()
        };
        let newest = self.client.request(&request).await?;
        let mut known = BTreeMap::new();
        for image in newest.images.iter().filter(|it| it.status == "AVAILABLE") {
            let manifest = self
                .request(
                    Method::GET,
                    &format!("manifests/{}", image.digest),
                    Bytes::new(),
                )
                .await?;
            let Ok(Manifest {
                config: Some(config),
                layers: Some(layers),
                ..
            }) = Manifest::parse(manifest.body(), None)
            else {
                continue;
            };
            let config = self
                .request(
                    Method::GET,
                    &format!("blobs/{}", config.digest),
                    Bytes::new(),
                )
                .await?;
            for (id, layer) in ImageConfig::parse(config.body())
                .rootfs
                .diff_ids
                .into_iter()
                .zip(layers)
                .filter(|(_, it)| it.media_type.ends_with("gzip"))
            {
                if !known.contains_key(&id)
                    && self
                        .request(
                            Method::HEAD,
                            &format!("blobs/{}", layer.digest),
                            Bytes::new(),
                        )
                        .await
                        .is_ok()
                {
                    known.insert(
                        id,
                        Descriptor {
                            media_type: format!("{LAYER}+gzip"),
                            digest: layer.digest.to_string(),
                            size: layer.size,
                        },
                    );
                }
            }
        }
        Ok(known)
    }

    /// Starts an upload and returns its id, or `None` if the registry already has the blob. Creates the repository if needed.
    async fn begin(&self, digest: &Digest) -> Result<Option<String>, Failure> {
        let path = format!("blobs/uploads/?mount={digest}");
        let mut response = self.request(Method::POST, &path, Bytes::new()).await;
        if response
            .as_ref()
            .is_err_and(|it| it.code == Exit::NotFound as u8)
        {
            match self
                .client
                .request(&ecr::CreateRepository {
                    repository_name: self.repository.to_owned(),
                })
                .await
            {
                Ok(_) => progress(&format!("created the repository {}", self.repository), true),
                Err(error) if error.code() == Some("RepositoryAlreadyExistsException") => {}
                Err(error) => return Err(error.into()),
            }
            response = self.request(Method::POST, &path, Bytes::new()).await;
        }
        Ok(response?
            .headers()
            .get("docker-upload-uuid")
            .and_then(|id| Some(id.to_str().ok()?.to_owned())))
    }

    /// Uploads a blob unless the registry has it, and returns its OCI descriptor.
    async fn send_blob(
        &mut self,
        label: &str,
        media_type: &str,
        mut content: impl Read + Seek,
    ) -> Result<Descriptor, Failure> {
        let mut hasher = Sha256::new();
        content.rewind()?;
        while let Some(piece) = next_piece(&mut content)? {
            hasher.update(&piece);
        }
        let (digest, size) = (
            Digest::from_hash(&hasher.finalize()),
            content.stream_position()?,
        );
        if let Some(id) = self.begin(&digest).await? {
            content.rewind()?;
            while let Some(piece) = next_piece(&mut content)? {
                self.request(Method::PATCH, &format!("blobs/uploads/{id}"), piece)
                    .await?;
                progress(
                    &format!(
                        "{label}: {} of {}",
                        bytes(content.stream_position()?),
                        bytes(size)
                    ),
                    false,
                );
            }
            self.request(
                Method::PUT,
                &format!("blobs/uploads/{id}?digest={digest}"),
                Bytes::new(),
            )
            .await?;
            self.sent_bytes += size;
            progress(&format!("{label}: sent {}", bytes(size)), !label.is_empty());
        } else if !label.is_empty() {
            progress(&format!("{label}: already there"), true);
        }
        Ok(Descriptor {
            media_type: media_type.to_owned(),
            digest: digest.to_string(),
            size,
        })
    }
}
