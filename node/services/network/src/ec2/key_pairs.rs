//! Key pairs. A public key is only stored, and is installed on no machine.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_aws::paging::Paging;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, check_size, error};
use quorate_services_base::tags::TagItem;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::resource::{Described, KEY_PAIR};
use super::types::*;

const BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyPair {
    #[serde(rename = "KeyPairId")]
    id: String,
    pub(super) key_name: String,
    pub(super) key_type: String,
    key_fingerprint: String,
    public_key: Option<String>,
    create_time: f64,
}

impl Resource for KeyPair {
    const KIND: &'static str = "ec2:key-pair";
}

pub(super) fn with_name(cx: &Context<'_>, name: &str) -> Option<Record<KeyPair>> {
    KEY_PAIR.all(cx).find(|it| it.data.key_name == name)
}

pub(super) fn import(
    cx: &Context<'_>,
    request: ImportKeyPairRequest,
    changes: &mut Changes,
) -> Result<ImportKeyPairResult, Exception> {
    let name = request.key_name.required("KeyName")?;
    if with_name(cx, name).is_some() {
        return Err(error(
            "InvalidKeyPair.Duplicate",
            "The keypair already exists",
        ));
    }
    let invalid = || {
        error(
            "InvalidKey.Format",
            "Key is not in valid OpenSSH public key format",
        )
    };
    let material = STANDARD
        .decode(&request.public_key_material)
        .map_err(|_| invalid())?;
    let public_key = String::from_utf8(material).map_err(|_| invalid())?;
    let mut words = public_key.split_ascii_whitespace();
    let key_type = words
        .next()
        .and_then(|it| it.strip_prefix("ssh-"))
        .filter(|it| ["rsa", "ed25519"].contains(it))
        .ok_or_else(invalid)?;
    let key = words
        .next()
        .and_then(|it| STANDARD.decode(it).ok())
        .ok_or_else(invalid)?;
    let pair = KEY_PAIR.create(cx, &request.tag_specifications, &[], |id| KeyPair {
        id,
        key_name: name.to_owned(),
        key_type: key_type.to_owned(),
        key_fingerprint: STANDARD.encode(Sha256::digest(key)),
        public_key: Some(public_key.clone()),
        create_time: cx.now.as_epoch_seconds(),
    })?;
    check_size("A key pair", &pair.data, BYTES_MAX)?;
    changes.put(&pair);
    Ok(ImportKeyPairResult {
        tags: TagItem::all(&pair.tags),
        key_fingerprint: Some(pair.data.key_fingerprint),
        key_name: Some(pair.data.key_name),
        key_pair_id: Some(pair.key.id),
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeKeyPairsRequest,
    paging: &Paging,
) -> Result<DescribeKeyPairsResult, Exception> {
    check_at_most("KeyNames", &request.key_names, 200)?;
    let mut ids = request.key_pair_ids;
    for name in &request.key_names {
        let missing = || {
            error(
                KEY_PAIR.of.not_found,
                format!("The key pair '{name}' does not exist"),
            )
        };
        ids.push(with_name(cx, name).ok_or_else(missing)?.key.id);
    }
    let page = KEY_PAIR.describe(cx, (ids, request.filters), paging, |mut pair| {
        pair.data
            .public_key
            .take_if(|_| request.include_public_key != Some(true));
        Described::from(pair)
    })?;
    Ok(DescribeKeyPairsResult {
        key_pairs: page.items,
    })
}

/// As in EC2, deleting an unknown name succeeds.
pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteKeyPairRequest,
    changes: &mut Changes,
) -> Result<DeleteKeyPairResult, Exception> {
    let pair = match request.key_pair_id.given() {
        Some(id) => Some(KEY_PAIR.get(cx, id)?),
        None => with_name(cx, request.key_name.required("KeyName")?),
    };
    pair.iter().for_each(|it| changes.delete(it));
    Ok(DeleteKeyPairResult {
        r#return: Some(true),
        key_pair_id: pair.map(|it| it.key.id),
    })
}
