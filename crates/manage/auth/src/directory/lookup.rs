//! Finds users and groups, and derives a user's role.

use std::collections::BTreeSet;

use api::{Problem, problem};
use jiff::Timestamp;
use ldap3::{Scope, ldap_escape};

use super::connection::Connection;
use super::entry::{Entry, STATUS};
use super::{Person, UNREADABLE, Verdict};
use crate::limits;
use crate::sessions::hex;

const PRINCIPAL_NAME: &str = "userPrincipalName";
const LDAP_GROUP: &str = "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)(objectClass=groupOfMembers)(objectClass=posixGroup))";
/// Distribution groups are not in `tokenGroups`.
const SECURITY_GROUP: &str = "(groupType:1.2.840.113556.1.4.803:=2147483648)";

/// A filter term. The value is escaped.
fn equals(attribute: &str, value: &str) -> String {
    format!("({attribute}={})", ldap_escape(value))
}

fn has_member(dn: &str) -> String {
    equals("member", dn) + &equals("uniqueMember", dn)
}

impl Connection<'_> {
    pub(super) async fn by_name(&mut self, typed: &str) -> Result<Verdict, Problem> {
        let directory = self.directory;
        let mut terms = vec![(directory.user_attribute(), directory.bare_name(typed))];
        if typed.contains('@') {
            let attribute = if directory.is_active_directory() {
                PRINCIPAL_NAME
            } else {
                directory.user_attribute()
            };
            terms.push((attribute, typed.trim().to_lowercase()));
        }
        let filter: String = terms
            .iter()
            .map(|(attribute, value)| equals(attribute, value))
            .collect();
        let mut found = self.users(&format!("(|{filter})")).await?;
        // Servers also match other spellings, and each spelling would have its own allowance of wrong passwords.
        found.retain(|entry| {
            terms
                .iter()
                .any(|(attribute, value)| entry.has(attribute, value))
        });
        self.judge(&found).await
    }

    pub(super) async fn by_id(&mut self, id: &str) -> Result<Verdict, Problem> {
        let filter = if self.directory.is_active_directory() {
            let digits: Vec<char> = id.chars().filter(char::is_ascii_hexdigit).collect();
            let bytes = digits
                .as_chunks()
                .0
                .iter()
                .flat_map(|&[high, low]| ['\\', high, low]);
            format!("(objectGUID={})", String::from_iter(bytes))
        } else {
            equals("entryUUID", id)
        };
        let found = self.users(&filter).await?;
        self.judge(&found).await
    }

    async fn users(&mut self, filter: &str) -> Result<Vec<Entry>, Problem> {
        let directory = self.directory;
        let (class, own): (_, &[&str]) = match directory.is_active_directory() {
            true => (
                "(objectCategory=person)(objectClass=user)",
                &["objectGUID", "pwdLastSet", PRINCIPAL_NAME],
            ),
            false => ("", &["entryUUID", "pwdChangedTime", "uid", "gidNumber"]),
        };
        let extra = directory
            .settings
            .user_filter
            .as_deref()
            .unwrap_or_default();
        let attributes = [own, &STATUS, &[directory.user_attribute()]].concat();
        self.search(&format!("(&{class}{filter}{extra})"), &attributes)
            .await
    }

    async fn judge(&mut self, found: &[Entry]) -> Result<Verdict, Problem> {
        let directory = self.directory;
        let entry = match found {
            [] => return Ok(Err("the directory has no such user")),
            [entry] if entry.is_disabled(Timestamp::now()) => {
                return Ok(Err("the account is disabled or expired"));
            }
            [entry] if entry.text("pwdLastSet") == Some("0") => {
                return Ok(Err("the user must change the password"));
            }
            [entry] => entry,
            _ => return Ok(Err("several accounts have this name")),
        };
        let (id, changed, groups) = if directory.is_active_directory() {
            // Only a read of the entry itself returns this attribute. It includes nested and primary groups.
            let token = self.read(&entry.dn, &["tokenGroups"]).await?;
            let groups = token
                .map(|token| token.sids("tokenGroups"))
                .unwrap_or_default();
            if groups.is_empty() || entry.text("userAccountControl").is_none() {
                return Ok(Err(UNREADABLE));
            }
            (
                entry.values("objectGUID").first().map(|id| hex(id)),
                "pwdLastSet",
                groups,
            )
        } else {
            (
                entry.text("entryUUID").map(str::to_owned),
                "pwdChangedTime",
                self.ldap_groups(entry).await?,
            )
        };
        let (Some(id), Some(name)) = (id, entry.text(directory.user_attribute())) else {
            return Ok(Err(UNREADABLE));
        };
        let mapped = directory.settings.groups.iter();
        let mapped =
            mapped.filter(|mapping| mapping.id.as_ref().is_some_and(|id| groups.contains(id)));
        let Some(role) = mapped.clone().map(|mapping| mapping.role).max() else {
            return Ok(Err("the user is not a member of a mapped group"));
        };
        let name = name.to_lowercase();
        Ok(Ok(Person {
            id,
            name: if name.contains('@') {
                name
            } else {
                format!("{name}@{}", directory.settings.domain)
            },
            role,
            password_changed: entry.text(changed).unwrap_or_default().to_owned(),
            groups: mapped.map(|mapping| mapping.group.clone()).collect(),
            dn: entry.dn.clone(),
        }))
    }

    /// The `entryUUID`s of a user's groups, with one search for each level of nesting.
    async fn ldap_groups(&mut self, user: &Entry) -> Result<Vec<String>, Problem> {
        let mut terms = has_member(&user.dn);
        terms.extend(user.text("uid").map(|name| equals("memberUid", name)));
        terms.extend(
            user.text("gidNumber")
                .map(|number| equals("gidNumber", number)),
        );
        let mut ids = BTreeSet::new();
        while !terms.is_empty() && ids.len() < usize::from(limits::USER_GROUPS_MAX) {
            let groups = self
                .search(&format!("(&{LDAP_GROUP}(|{terms}))"), &["entryUUID"])
                .await?;
            terms.clear();
            for group in groups {
                if group
                    .text("entryUUID")
                    .is_some_and(|id| ids.insert(id.to_owned()))
                {
                    terms += &has_member(&group.dn);
                }
            }
        }
        Ok(ids.into_iter().collect())
    }

    /// The SID or `entryUUID` of the group with a name, DN or SID.
    pub(super) async fn group_id(&mut self, group: &str) -> Result<String, Problem> {
        let name = self.directory.bare_name(group);
        let (noun, ids): (_, Vec<String>) = if self.directory.is_active_directory() {
            let term = match group {
                _ if group.starts_with("S-1-") => equals("objectSid", group),
                _ if group.contains('=') => equals("distinguishedName", group),
                _ => equals("sAMAccountName", &name),
            };
            let found = self
                .search(&format!("(&{SECURITY_GROUP}{term})"), &["objectSid"])
                .await?;
            (
                "security group",
                found
                    .iter()
                    .flat_map(|entry| entry.sids("objectSid"))
                    .collect(),
            )
        } else {
            let term = if group.contains('=') {
                equals("entryDN", group)
            } else {
                equals("cn", &name)
            };
            let found = self
                .search(&format!("(&{LDAP_GROUP}{term})"), &["entryUUID"])
                .await?;
            (
                "group",
                found
                    .iter()
                    .filter_map(|entry| entry.text("entryUUID").map(str::to_owned))
                    .collect(),
            )
        };
        let base = self.directory.base_dn();
        match ids.as_slice() {
            [id] => Ok(id.clone()),
            [] => Err(
                problem!(NotFound, "{noun} {group:?} does not exist in {base}")
                    .next("check the group's name and the base DN"),
            ),
            _ => Err(problem!(
                InvalidRequest,
                "several groups in {base} are named {group:?}"
            )
            .next("give the group's DN")),
        }
    }

    /// The NetBIOS name of an Active Directory domain, in lower case.
    pub(super) async fn netbios_name(&mut self) -> Option<String> {
        const CONFIGURATION: &str = "configurationNamingContext";
        let root = self.read("", &[CONFIGURATION]).await.ok()??;
        let base = format!("CN=Partitions,{}", root.text(CONFIGURATION)?);
        let filter = equals("dnsRoot", &self.directory.settings.domain);
        let found = self
            .search_at(&base, Scope::OneLevel, &filter, &["nETBIOSName"])
            .await
            .ok()?;
        found
            .iter()
            .find_map(|entry| entry.text("nETBIOSName"))
            .map(str::to_lowercase)
    }
}
