//! Pagination of list operations. A token holds the last key of the previous page, so concurrent inserts and deletes do not cause
//! other items to be skipped or repeated.
//!
//! A token is signed (sealed) with an HMAC over the operation and its input, excluding the paging members. So it is valid at
//! every node and after a change of leader. A token that is forged, altered or used for another list is rejected.

use std::fmt::Display;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::exception::Exception;
use crate::input::Input;

/// ECS: 1 to 100 entries a page, 100 unless the caller says otherwise.
pub const PAGE_MAX: usize = 100;
/// The length of a token's signature: 128 bits of HMAC-SHA256 (RFC 2104, section 5).
const SEAL_BYTES: usize = 16;

/// The paging members, as ECS spells them and as other services do.
const MAX_RESULTS: [&str; 7] = [
    "maxResults",
    "MaxResults",
    "MaxItems",
    "MaxRecords",
    "PageSize",
    "limit",
    "Limit",
];
const NEXT_TOKEN: [&str; 3] = ["nextToken", "NextToken", "Marker"];

/// Which page a caller asks for.
#[derive(Clone)]
pub struct Paging {
    max_results: Option<i64>,
    /// The key after which the page starts.
    after: Option<String>,
    /// The HMAC for this call's tokens. It already includes the operation and the input.
    seal: Hmac<Sha256>,
}

/// A list's sort order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Lowest key first.
    Ascending,
    /// Highest key first.
    Descending,
}

/// One page of a list.
#[derive(Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The page's items, in the list's order.
    pub items: Vec<T>,
    /// The token for the next page. `None` on the last page.
    pub next_token: Option<String>,
}

/// Whether a member of a request says which page it wants.
#[must_use]
pub fn is_paging_member(name: &str) -> bool {
    MAX_RESULTS.contains(&name) || NEXT_TOKEN.contains(&name)
}

impl Paging {
    /// The size that the request asks for.
    #[must_use]
    pub fn max_results(&self) -> Option<i64> {
        self.max_results
    }

    /// Whether the request has a token.
    #[must_use]
    pub fn is_continued(&self) -> bool {
        self.after.is_some()
    }

    /// The last key of the previous page, or an empty string. A list in key order can skip all lower keys.
    #[must_use]
    pub fn last_key(&self) -> &str {
        self.after.as_deref().unwrap_or_default()
    }

    /// Reads the paging members of `input`. Tokens are signed with `key`, and valid for this operation and input only.
    pub fn new(key: &[u8], operation: &str, input: &Input) -> Result<Self, Exception> {
        let mut rest = input.clone();
        let max_results = MAX_RESULTS
            .iter()
            .find_map(|name| rest.take(name))
            .and_then(|number| number.as_i64());
        let token = NEXT_TOKEN.iter().find_map(|name| rest.take(name));
        let mut seal = Hmac::new_from_slice(key).expect("HMAC takes a key of any length");
        seal.update(operation.as_bytes());
        seal.update(&rest.fingerprint());
        let mut paging = Self {
            max_results,
            after: None,
            seal,
        };
        let token = token.as_ref().and_then(|token| token.as_str());
        if let Some(token) = token.filter(|token| !token.is_empty()) {
            paging.after = Some(paging.opened(token).ok_or_else(invalid_token)?);
        }
        Ok(paging)
    }

    fn token(&self, key: &impl Display) -> String {
        let key = key.to_string();
        let seal = self.seal.clone().chain_update(&key).finalize().into_bytes();
        URL_SAFE_NO_PAD.encode([&seal[..SEAL_BYTES], key.as_bytes()].concat())
    }

    fn opened(&self, token: &str) -> Option<String> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (seal, key) = bytes.split_at_checked(SEAL_BYTES)?;
        let expected = self.seal.clone().chain_update(key);
        expected.verify_truncated_left(seal).ok()?;
        String::from_utf8(key.to_vec()).ok()
    }

    fn limit(&self, default_size: usize) -> Result<usize, Exception> {
        let asked = self.max_results.unwrap_or(default_size as i64);
        usize::try_from(asked)
            .ok()
            .filter(|limit| (1..=PAGE_MAX).contains(limit))
            .ok_or_else(|| {
                let text = format!("maxResults must be between 1 and {PAGE_MAX}.");
                Exception::invalid_parameter(text)
            })
    }

    /// Lowers a page size that the service allows and that exceeds [`PAGE_MAX`].
    #[must_use]
    pub fn clamped(&self) -> Self {
        Self {
            max_results: self.max_results.map(|size| size.min(PAGE_MAX as i64)),
            ..self.clone()
        }
    }

    /// Rejects a page size above `max`, for operations whose limit is below [`PAGE_MAX`].
    pub fn check_at_most(&self, max: usize) -> Result<(), Exception> {
        match self.limit(max) {
            Ok(limit) if limit <= max => Ok(()),
            _ => Err(Exception::invalid_parameter(format!(
                "maxResults must be between 1 and {max}."
            ))),
        }
    }

    /// The key after which the page begins.
    pub fn after<K: FromStr>(&self) -> Result<Option<K>, Exception> {
        let key = self.after.as_deref().map(str::parse);
        key.transpose().map_err(|_| invalid_token())
    }

    /// Selects the requested page from `items`, which must be sorted by `key` in `order`.
    pub fn page<T, K: Ord + Display + FromStr>(
        &self,
        order: Order,
        items: impl Iterator<Item = T>,
        key: impl Fn(&T) -> K,
    ) -> Result<Page<T>, Exception> {
        self.page_of(PAGE_MAX, order, items, key)
    }

    /// Like [`Self::page`], with `default_size` as the default page size.
    pub fn page_of<T, K: Ord + Display + FromStr>(
        &self,
        default_size: usize,
        order: Order,
        items: impl Iterator<Item = T>,
        key: impl Fn(&T) -> K,
    ) -> Result<Page<T>, Exception> {
        let (limit, after) = (self.limit(default_size)?, self.after::<K>()?);
        let was_shown = |item: &T| {
            after.as_ref().is_some_and(|after| match order {
                Order::Ascending => key(item) <= *after,
                Order::Descending => key(item) >= *after,
            })
        };
        let mut rest = items.skip_while(was_shown);
        let items: Vec<T> = rest.by_ref().take(limit).collect();
        let has_more = rest.next().is_some();
        let next_token = items
            .last()
            .filter(|_| has_more)
            .map(|last| self.token(&key(last)));
        Ok(Page { items, next_token })
    }
}

fn invalid_token() -> Exception {
    Exception::invalid_parameter("Invalid token.")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn paging(max_results: i64, token: Option<String>) -> Result<Paging, Exception> {
        let mut paging = Paging {
            max_results: Some(max_results),
            after: None,
            seal: Hmac::new_from_slice(b"key").unwrap(),
        };
        if let Some(token) = token {
            paging.after = Some(paging.opened(&token).ok_or_else(invalid_token)?);
        }
        Ok(paging)
    }

    #[test]
    fn pages_are_whole_and_stable_under_inserts() {
        let mut numbers: Vec<u64> = (0..10).map(|n| n * 10).collect();
        let mut seen = Vec::new();
        let mut next = None;
        loop {
            let page = paging(3, next)
                .unwrap()
                .page(Order::Ascending, numbers.iter().copied(), |n| *n)
                .unwrap();
            seen.extend(page.items);
            // An item that is inserted before the cursor is not returned, and no item is returned twice.
            numbers.insert(0, 0);
            numbers.retain(|n| *n != 20);
            next = page.next_token;
            if next.is_none() {
                break;
            }
        }
        assert_eq!(seen, [0, 10, 20, 30, 40, 50, 60, 70, 80, 90]);
    }

    #[test]
    fn the_last_page_has_no_token() {
        let page = paging(2, None)
            .unwrap()
            .page(Order::Descending, [2_u64, 1].into_iter(), |n| *n)
            .unwrap();
        assert_eq!((page.items, page.next_token), (vec![2, 1], None));
    }

    #[test]
    fn limits_and_what_is_sealed_but_no_key_are_refused() {
        let ask = |paging: Paging| paging.page(Order::Ascending, 0..3_u64, |n| *n).unwrap_err();
        for limit in [0, 101] {
            let refused = ask(paging(limit, None).unwrap());
            assert!(refused.message().contains("between 1 and 100"));
        }
        let sealed = paging(1, None).unwrap().token(&"x");
        let refused = ask(paging(1, Some(sealed)).unwrap());
        assert_eq!(refused.message(), "Invalid token.");
    }

    #[test]
    fn a_token_that_was_made_up_or_altered_is_refused() {
        let good = paging(1, None).unwrap().token(&"17");
        assert_eq!(
            paging(1, Some(good.clone())).unwrap().after.as_deref(),
            Some("17")
        );
        let bytes = URL_SAFE_NO_PAD.decode(&good).unwrap();
        let altered = (0..bytes.len()).map(|at| {
            let mut altered = bytes.clone();
            altered[at] ^= 1;
            URL_SAFE_NO_PAD.encode(altered)
        });
        let made_up = ["?", "MTc", "17"].map(str::to_owned);
        let longer = [format!("{good}AA"), good[..8].to_owned()];
        for token in altered.chain(made_up).chain(longer) {
            let refused = paging(1, Some(token.clone())).err();
            assert!(
                refused.is_some_and(|one| one.message() == "Invalid token."),
                "{token}"
            );
        }
    }
}
