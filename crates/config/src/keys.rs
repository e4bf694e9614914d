//! Every key of `certus.yaml`, declared once: section, name, type, default, schema and description.
//!
//! The declaration produces the keys that the reader knows and suggests, the JSON Schema, the order of
//! `config info`, and the tables in `docs/reference/configuration.md`. Keys of type `Text` are required,
//! those with a `Hidden` value are secret.
//!
//! To add a key:
//! 1. Declare it here, in its section.
//! 2. Use it in the section's file (`tls.rs`, `limits.rs`, `proxy.rs` …): the reader checks the value, and
//!    `shown` returns the effective one. The compiler reports both places while they are missing.
//! 3. Write the tables anew: `CERTUS_BLESS=1 cargo test -p certus-config --lib documentation`.

use std::any::TypeId;

use certus_node::WS_PATH;
use certus_pki::defaults;
use serde::Deserialize;
use serde_json::Value;
use serde_saphyr::Spanned;

use super::choices::{
    ACME_CHALLENGES, BALANCES, BEARER_ALGORITHMS, CLOSE_NOTIFY, CRL_OUTDATED, E2E, ON_STALE, TRANSPORTS,
};
use super::doc::Doc;
use super::value::{Hidden, Text, Tree};
use super::value_schema::{
    action, flag, key_types, list, mtls, number, on_expiry, one_of, one_or_more, section, text, versions,
};

/// A declared key.
pub(super) struct Key {
    pub(super) name: &'static str,
    /// The type of its field.
    value_type: fn() -> TypeId,
    /// One sentence in Markdown.
    pub(super) description: &'static str,
    /// The default in Markdown: a value in backticks, or text; empty if there is none.
    pub(super) default: fn() -> String,
    pub(super) schema: fn() -> Value,
}

impl Key {
    /// Returns whether the key is required.
    pub(super) fn is_required(&self) -> bool {
        self.has_type::<Text>()
    }

    /// Returns whether the key's value must not be printed (I7).
    pub(super) fn is_secret(&self) -> bool {
        self.has_type::<Hidden>() || self.has_type::<Option<Hidden>>()
    }

    fn has_type<T: 'static>(&self) -> bool {
        (self.value_type)() == TypeId::of::<T>()
    }

    /// Returns the default, if it is the same value for all nodes.
    pub(super) fn default_value(&self) -> Option<String> {
        let default = (self.default)();
        let value = default.strip_prefix('`')?.strip_suffix('`')?;
        (!value.contains('`')).then(|| value.to_owned())
    }
}

/// Formats a default value as Markdown.
fn code(value: impl std::fmt::Display) -> String {
    format!("`{value}`")
}

macro_rules! sections {
    ($(
        $(#[doc = $about:literal])+
        $name:literal $section:ident $(: $derive:ident)?, shown as $shown:ident {
            $($(#[doc = $description:literal])+ $key:ident: $value:ty = $default:expr, $schema:expr;)+
        }
    )+) => {
        $(
            $(#[doc = $about])+
            #[derive(Deserialize $(, $derive)?)]
            #[serde(deny_unknown_fields, expecting = "keys with values")]
            pub(super) struct $section {
                $($(#[doc = $description])+ pub(super) $key: $value,)+
            }

            impl $section {
                pub(super) const KEYS: &'static [Key] = &[$(Key {
                    name: stringify!($key),
                    value_type: TypeId::of::<$value>,
                    description: concat!($($description),+),
                    default: || $default.to_string(),
                    schema: $schema,
                }),+];
            }

            /// The effective values that `config info` prints, in this order.
            pub(super) struct $shown {
                $(pub(super) $key: Option<Doc>,)+
            }

            impl From<$shown> for Doc {
                fn from(shown: $shown) -> Doc {
                    let values = [$((stringify!($key), shown.$key)),+];
                    Doc::Map(values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
                }
            }
        )+

        /// Every section with its keys. The first is the file itself.
        pub(super) const SECTIONS: &[(&str, &[Key])] = &[$(($name, $section::KEYS)),+];
    };
}

sections! {
    /// The file itself.
    "file" RawConfig: Default, shown as ShownConfig {
        /// worker: its id in the cluster; also `--id`
        id: Option<Text> = "the host name, or the id that the node joined with", text;
        /// directory of the node's key and certificate; also `--data-dir`
        data_dir: Option<Text> = "`worker` or `agent` in `CERTUS_HOME`", text;
        /// worker: address of a manager, HOST:PORT, or several separated by commas; also `--manager`
        manager: Option<Text> = "", text;
        /// worker: addresses of several managers
        managers: Option<Vec<Text>> = "the managers used last", || list(&text());
        /// worker: file with the join token, needed for the first start; also `--token-file`
        token_file: Option<Text> = "", text;
        /// worker: time without contact to a manager after which revocations are stale, at least `20s`; also
        /// `--revocation-stale-after`
        revocation_stale_after: Option<Text> = code(defaults::REVOCATION_STALE_AFTER), text;
        /// worker: the effect of stale revocations: `open` only raises an alarm, `closed` also refuses all
        /// peers of the cluster; also `--on-revocation-stale`
        on_revocation_stale: Option<Text> = "`open`", || one_of(&ON_STALE);
        /// worker: whether it reports its listeners, peers, connections and failures to the managers, for
        /// `certus cluster connections` and the dashboard
        report_connections: Option<Text> = "`true`", flag;
        /// agent: its name and directory
        agent: Option<Spanned<RawAgent>> = "", || section("agent");
        /// TLS settings of all listeners and peers; their own keys replace these
        tls: Option<RawTls> = "", || section("tls");
        /// limits of all listeners, and timeouts of all peers; their own keys replace these
        limits: Option<RawLimits> = "", || section("limits");
        /// public domains to watch in Certificate Transparency logs; an unknown certificate for one raises an alarm
        watch_ct: Option<RawWatchCt> = "none", || section("watch_ct");
        /// worker: a file with the cluster's CRLs, for applications such as nginx
        publish: Option<RawPublish> = "none", || section("publish");
        /// worker: applications that get a certificate by the SPIFFE Workload API or Envoy's SDS
        workloads: Option<Vec<RawWorkload>> = "none", || list(&section("workload"));
        /// worker: keys and certificates in files, for applications that do their own TLS
        certificates: Option<Vec<RawCertificate>> = "none", || list(&section("certificate"));
        /// worker: who may log in to this host with SSH
        ssh: Option<Spanned<RawSsh>> = "none", || section("ssh");
        /// where the node accepts connections
        listeners: Option<Vec<Spanned<RawListener>>> = "none", || list(&section("listener"));
        /// what the node connects to
        peers: Option<Vec<Spanned<RawPeer>>> = "none", || list(&section("peer"));
    }

    /// `agent`: only for nodes without a cluster.
    "agent" RawAgent, shown as ShownAgent {
        /// the agent's name in the certificate that it makes for itself, or `auto`; other agents know it by
        /// its key
        id: Option<Text> = "`auto`", text;
        /// directory of the agent's key; replaces the top-level `data_dir`
        data_dir: Option<Text> = "`agent` in `CERTUS_HOME`", text;
    }

    /// `watch_ct`: an alert for each public certificate of these names that this node did not get.
    "watch_ct" RawWatchCt, shown as ShownWatchCt {
        /// registered domains, or names below them; names below these count too
        names: Option<Tree> = "required", || one_or_more(&text());
        /// file or directory with certificates of your other machines, which raise no alarm
        known: Option<Text> = "none", text;
        /// URL of a Certificate Transparency search API, compatible with that of SSLMate's Cert Spotter
        service: Option<Text> = code(certus_sources::ct_watch::CT_SERVICE), text;
        /// file with an API key for that search, which raises its rate limit
        token_file: Option<Text> = "none", text;
        /// file with the roots that verify that API's server
        ca: Option<Text> = "the system's", text;
    }

    /// `publish`: what a worker keeps current for other programs on its machine.
    "publish" RawPublish, shown as ShownPublish {
        /// file with the cluster's CRLs, as `certus cluster crl` prints them
        crl: Option<Text> = "required", text;
        /// command that runs after each change of the file, in a shell, for example `nginx -s reload`
        then: Option<Text> = "none", text;
    }

    /// `ssh`: logins to a worker's host. `certus ssh setup` connects sshd to the worker.
    "ssh" RawSsh, shown as ShownSsh {
        /// each account with the people who may use it, as in `allow`; or `cluster`, for the cluster's rules with `as`
        users: Option<Tree> = "required", super::value_schema::ssh_users;
        /// configuration of sshd; the files of Certus are beside it
        sshd_config: Option<Text> = "`/etc/ssh/sshd_config`", text;
        /// public host key that gets the certificate
        host_key: Option<Text> = "`ssh_host_ed25519_key.pub` beside `sshd_config`", text;
    }

    /// An item of `workloads`.
    "workload" RawWorkload, shown as ShownWorkload {
        /// the last part of its SPIFFE ID, `spiffe://CLUSTER/workload/ID`
        id: Text = "", text;
        /// absolute path of its socket, in a directory of its own that only the worker and the workload can access
        socket: Text = "", text;
        /// lifetime of its certificates, from `1h` to `24h`; at most that of the worker's certificate
        lifetime: Option<Text> = code(defaults::WORKLOAD_LIFETIME), text;
        /// type of its keys: `p256`, `p384`, `ed25519`, `rsa2048`, `rsa3072` or `rsa4096`
        key_type: Option<Text> = "`p256`", || one_of(&super::choices::KEY_TYPES);
    }

    /// An item of `certificates`: the files of one program.
    "certificate" RawCertificate, shown as ShownCertificate {
        /// DNS and IP SANs, chosen from those of the worker's own certificate; the first DNS name is the common name
        names: Option<Tree> = "required", || one_or_more(&text());
        /// directory for `tls.crt`, `tls.key`, `ca.crt` and `crl.pem`; also the entry's name in the status and the metrics
        dir: Text = "", text;
        /// use of the certificate: `server`, `client`, `mutual` for both, or `short` for a short-lived server certificate
        profile: Option<Text> = "`server`", || one_of(&super::choices::PROGRAM_PROFILES);
        /// type of the key: `p256`, `p384`, `ed25519`, `rsa2048`, `rsa3072` or `rsa4096`
        key_type: Option<Text> = "`p256`", || one_of(&super::choices::KEY_TYPES);
        /// lifetime of the certificate, at least `10s`; at most the default
        lifetime: Option<Text> = "that of the worker's certificate", text;
        /// owner of the key and of the files of `also`, by name or number
        owner: Option<Text> = "the user who writes the files", number;
        /// group of these files, by name or number
        group: Option<Text> = "that user's group", number;
        /// mode of these files: `0400`, `0440`, `0600` or `0640`
        mode: Option<Text> = "`0600`; with `group`, `0640`, unless owner and group are `postgres`", number;
        /// further files: `pem` (`tls.pem`, chain and key), `pkcs12` (`tls.p12`), `truststore` (`truststore.p12`, the roots for Java)
        also: Option<Tree> = "none", || one_or_more(&one_of(&super::choices::PROGRAM_FORMATS));
        /// file with the password of `tls.p12` and `truststore.p12`
        password_file: Option<Text> = "none: the password is changeit", text;
        /// whether `crl.pem` is written; with `false`, revocations do not make the application reload
        crl: Option<Text> = "`true`", flag;
        /// whether `ca.crt` and `truststore.p12` include the root of the imported CA
        adopted_ca: Option<Text> = "`false`", flag;
        /// command that runs after each change of the files, in a shell, for example `systemctl reload nginx`
        then: Option<Text> = "none", text;
        /// time after which that command is killed, at most `10m`
        then_timeout: Option<Text> = code(certus_node::programs::THEN_TIMEOUT), text;
        /// where to check that the application serves the new certificate afterwards
        check: Option<RawCheck> = "none", || section("check");
    }

    /// `check` of an item of `certificates`.
    "check" RawCheck, shown as ShownCheck {
        /// HOST:PORT of the application
        address: Text = "", text;
        /// the protocol before TLS: `postgres`, `mysql`, `smtp`, `imap`, `pop3`, `ftp` or `ldap`
        starttls: Option<Text> = "none", || one_of(&super::choices::STARTTLS);
        /// the name that is sent as SNI
        server_name: Option<Text> = "the first DNS name of the entry", text;
    }

    /// `tls`, of the file, a listener or a peer.
    "tls" RawTls, shown as ShownTls {
        /// file with the trusted roots, or with the self-signed certificates of the peers
        ca: Option<Text> = "worker: the cluster's; agent: none", text;
        /// the trusted roots as PEM text; replaces `ca`
        ca_pem: Option<Hidden> = "", text;
        /// file with the CRLs of the CAs in `ca` and of their intermediates, PEM or DER; `off` for a listener or
        /// peer that does not use the top-level `crl`
        crl: Option<Text> = "none", text;
        /// what happens to peers whose CRL is past its next update: `refuse`, or `accept` to keep using that CRL
        crl_outdated: Option<Text> = "`refuse`", || one_of(&CRL_OUTDATED);
        /// file with the certificate, followed by its intermediates; needs `key`
        cert: Option<Text> = "worker: the cluster's; agent: generated at each start", text;
        /// the certificate as PEM text; replaces `cert`
        cert_pem: Option<Hidden> = "", text;
        /// file with the certificate's private key
        key: Option<Text> = "as `cert`", text;
        /// the private key as PEM text; replaces `key`
        key_pem: Option<Hidden> = "", text;
        /// a certificate that an ACME CA such as Let's Encrypt issues, instead of `cert`; for a listener's own `tls`
        acme: Option<RawAcme> = "none", || section("acme");
        /// certificate, key and roots from Vault or OpenBao, instead of `cert`, `key` and `ca`
        vault: Option<RawVault> = "none", || section("vault");
        /// whether the peer's certificate is verified
        strict: Option<Text> = "worker: `true`; agent: `false`", flag;
        /// whether callers must present a certificate; `permissive` accepts plaintext too, until
        /// `mtls_until`; for listeners only; in the top-level `tls` also `--enable-mtls[=VALUE]`
        mtls: Option<Text> = "worker: `true`; agent: `false`", mtls;
        /// when plaintext ends; required with `mtls: permissive`
        mtls_until: Option<Text> = "", text;
        /// accepted keys, of the peer's certificate and of `cert`: `ecdsa`, `ed25519`, `rsa` (2048 bits or
        /// more), `rsa3072`, `rsa4096`
        key_types: Option<Tree> = "worker, `by-name`: all; agent: `ecdsa`, `ed25519`", key_types;
        /// SANs that the peer's certificate must all have: `.prod.internal`, `*.a.example`,
        /// `10.0.0.0/8`, `spiffe://prod/worker/*`
        required_sans: Option<Tree> = "none", || one_or_more(&text());
        /// how long an expired certificate is still accepted, at most `7d`
        allow_expired: Option<Text> = "`off`", text;
        /// TLS versions: `1.3`, or `1.2+` for applications that lack 1.3
        versions: Option<Text> = "`1.3`", versions;
        /// whether a `tcp` connection that ends without TLS's close_notify is an error: `required` or
        /// `optional`
        close_notify: Option<Text> = "`required`", || one_of(&CLOSE_NOTIFY);
        /// what happens to a live connection when one of its certificates expires
        on_expiry: Option<Text> = "worker: `follow`; agent: `cut`", on_expiry;
        /// what happens to a live connection when the node's own certificate is replaced
        on_rotation: Option<Text> = "`keep`", action;
        /// what happens to a live connection when a certificate is revoked, or its root is no longer trusted
        on_revocation: Option<Text> = "`cut`", action;
        /// what happens to a live connection when the policy no longer accepts the peer
        on_policy_change: Option<Text> = "`cut`", action;
    }

    /// `acme` in the `tls` of a listener: a certificate that an ACME CA issues and renews.
    "acme" RawAcme, shown as ShownAcme {
        /// URL of the CA's directory
        directory: Text = "", text;
        /// the SANs of the certificate
        names: Option<Tree> = "required", || one_or_more(&text());
        /// the ACME challenge: `tls-alpn-01` on the listener's own port, which must be 443 from
        /// outside; `http-01` at port 80; `dns-01` with `dns_hook` or `dns_server`
        challenge: Option<Text> = "`tls-alpn-01`; with `dns_hook` or `dns_server`, `dns-01`", || one_of(&ACME_CHALLENGES);
        /// with `http-01`: HOST:PORT to listen on while the CA validates; `0.0.0.0` and `[::]` both mean IPv4 and IPv6
        http_address: Option<Text> = "`0.0.0.0:80`", text;
        /// with `dns-01`: program that sets and removes a record; called as lego calls its `exec` provider. The CA is asked
        /// when all name servers of the zone have the record
        dns_hook: Option<Text> = "", text;
        /// how long that program may take
        dns_hook_timeout: Option<Text> = code(defaults::ACME_HOOK_TIMEOUT), text;
        /// with `dns-01`: HOST:PORT of the zone's primary name server, which gets signed updates (RFC 2136) and needs
        /// `dns_key_file`; with `dns_hook`, of a resolver that finds the zone's name servers
        dns_server: Option<Text> = "with `dns_hook`: the system's resolver", text;
        /// file with the key for these updates, as `tsig-keygen` writes it
        dns_key_file: Option<Text> = "", text;
        /// name at which the records are set, if `_acme-challenge.NAME` is a CNAME for it
        dns_alias: Option<Text> = "none", text;
        /// file with the roots that verify the CA's server
        ca: Option<Text> = "the system's", text;
        /// contact address of the ACME account
        email: Option<Text> = "none", text;
        /// key id of the EAB credentials (external account binding); needs `eab_key_file`
        eab_id: Option<Text> = "none", text;
        /// file with the HMAC key of the EAB credentials, as the CA shows it
        eab_key_file: Option<Text> = "none", text;
        /// an ACME profile that the CA offers
        profile: Option<Text> = "the CA's default", text;
        /// type of the certificate's key: `p256`, `p384`, `rsa2048`, `rsa3072` or `rsa4096`
        key_type: Option<Text> = "`p256`", || one_of(&super::choices::ACME_KEY_TYPES);
    }

    /// `vault` in a `tls` section: certificate, key and roots from Vault or OpenBao.
    "vault" RawVault, shown as ShownVault {
        /// URL of the server, `https://HOST:PORT`; or of an agent on this machine, `http://127.0.0.1:PORT`
        address: Text = "", text;
        /// file with the roots that verify the server
        ca: Option<Text> = "the system's", text;
        /// namespace of all paths
        namespace: Option<Text> = "none", text;
        /// how to log in
        auth: Option<RawVaultAuth> = "required; with `http://` the agent's token", || section("vault_auth");
        /// the PKI engine signs a certificate; its key is generated on this node
        pki: Option<RawVaultPki> = "this or `kv`", || section("vault_pki");
        /// the KV engine holds certificate, key and roots
        kv: Option<RawVaultKv> = "this or `pki`", || section("vault_kv");
    }

    /// `auth` of `vault`: one of the first four keys. Files are read at each login.
    "vault_auth" RawVaultAuth, shown as ShownVaultAuth {
        /// file with a Vault token that something else provides; the node renews it as long as the server allows
        token_file: Option<Text> = "", text;
        /// role and secret of AppRole
        approle: Option<RawAppRole> = "", || section("vault_approle");
        /// role for the service account of this pod
        kubernetes: Option<Text> = "", text;
        /// role for the JSON Web Token in `jwt_file`
        jwt: Option<Text> = "", text;
        /// file with that JWT
        jwt_file: Option<Text> = "with `kubernetes`, the service account's", text;
        /// mount path of the auth method
        mount: Option<Text> = "`approle`, `kubernetes` or `jwt`", text;
    }

    /// `approle` in `auth`.
    "vault_approle" RawAppRole, shown as ShownAppRole {
        /// id of the role
        role_id: Text = "", text;
        /// file with a secret id
        secret_id_file: Text = "", text;
    }

    /// `pki` of `vault`.
    "vault_pki" RawVaultPki, shown as ShownVaultPki {
        /// path of the engine
        mount: Option<Text> = "`pki`", text;
        /// role that allows the SANs
        role: Text = "", text;
        /// the SANs of the certificate; `uri:spiffe://…` too
        names: Option<Tree> = "required", || one_or_more(&text());
        /// lifetime; the role may shorten it
        ttl: Option<Text> = "the role's", text;
        /// type of the key: `p256`, `p384`, `ed25519`, `rsa2048`, `rsa3072` or `rsa4096`
        key_type: Option<Text> = "`p256`, or what the role demands", text;
    }

    /// `kv` of `vault`.
    "vault_kv" RawVaultKv, shown as ShownVaultKv {
        /// path of the secret below `/v1/`; for version 2 of the engine `MOUNT/data/NAME`
        path: Text = "", text;
        /// field with the certificate and its chain
        cert: Option<Text> = "`cert`", text;
        /// field with the key
        key: Option<Text> = "`key`", text;
        /// field with the roots
        ca: Option<Text> = "`ca`", text;
    }

    /// An item of `listeners`.
    "listener" RawListener, shown as ShownListener {
        /// name in logs and metrics
        name: Option<Text> = "the service, or `TRANSPORT-PORT`; made unique", text;
        /// the service of which this listener is a replica; the worker must be a member
        service: Option<Text> = "none", text;
        /// `tcp`, `h2`, `ws` or `quic`; `postgres` for clients of PostgreSQL
        transport: Option<Text> = "with `service` h2, else required", || one_of(&TRANSPORTS);
        /// HOST:PORT to listen on; a name means all its addresses on this machine, and PORT alone means `0.0.0.0`
        address: Text = "", number;
        /// HOST or HOST:PORT at which the callers of `service` reach this listener
        advertise: Option<Text> = "`address`; for all addresses, the one that leads to the managers", text;
        /// checks of the service; the listener refuses calls while they fail, or while the node is drained
        health: Option<RawHealth> = "with `service` a TCP check, else none", || section("health");
        /// the service, HOST:PORT or `unix:/path`; without one, callers can connect but reach nothing
        forward: Option<Text> = "none", number;
        /// IP address from which the service is called, so that it can tell listeners apart
        forward_from: Option<Text> = "chosen by the system", text;
        /// ALPN protocols of the service, the preferred one first; `tcp` only
        alpn: Option<Tree> = "`http/1.1`, `h2`", || one_or_more(&text());
        /// who may connect
        allow: Option<Tree> = "with `service` the cluster's access rules, with `forward` nobody, else everybody", || section("allow");
        /// whether each connection gets a line in `access.jsonl` in the data directory
        access_log: Option<Text> = "only those of operators", flag;
        /// bearer tokens that are accepted instead of certificates; with `mtls: false`, not over `tcp`
        bearer: Option<RawBearer> = "none", || section("bearer");
        /// no TLS here, because a proxy in front terminates it; not with `tls`, not with `quic`
        plaintext: Option<Text> = "`false`", flag;
        /// TLS settings of this listener, which override the top-level ones
        tls: Option<RawTls> = "the top-level value", || section("tls");
        /// end-to-end sessions inside TLS: `auto` or `never`
        e2e: Option<Text> = "`auto`", || one_of(&E2E);
        /// the PROXY protocol
        proxy_protocol: Option<RawProxyProtocol> = "", || section("proxy_protocol");
        /// URL path of the WebSocket; `ws` only
        path: Option<Text> = code(WS_PATH), text;
        /// limits of this listener, which override the top-level ones
        limits: Option<RawLimits> = "the top-level value", || section("limits");
    }

    /// `health` of a listener.
    "health" RawHealth, shown as ShownHealth {
        /// path of an HTTP/1.1 request, whose status must be 2xx or 3xx
        http: Option<Text> = "none: the service must accept a connection", text;
        /// pause between two checks, or `off` for a service that must get no empty connections
        interval: Option<Text> = code(certus_node::HealthSpec::INTERVAL), text;
    }

    /// `bearer` of a listener: JSON Web Tokens, which `certus jwt create` and identity providers make.
    "bearer" RawBearer, shown as ShownBearer {
        /// the identity provider's public keys, reloaded when they change: a file or directory with PEM or JWK sets, or the `https://`
        /// URL of a JWK set or of a discovery document
        keys: Option<Text> = "by OpenID Connect Discovery at `issuer`", text;
        /// the only accepted issuer, `iss`
        issuer: Text = "", text;
        /// the name of the service, which a JWT must have in `aud`
        audience: Text = "", text;
        /// `HS256` for shared secrets instead of public keys: anyone who can verify such JWTs can also create them
        algorithm: Option<Text> = "that of the key", || one_of(&BEARER_ALGORITHMS);
        /// file with the roots of the server that has the keys
        ca: Option<Text> = "the system's", text;
        /// file with a bearer token that this server requires, as Kubernetes does
        token_file: Option<Text> = "none", text;
        /// how often the keys are fetched from the server; at least `2s`
        refresh: Option<Text> = code(defaults::BEARER_KEYS_REFRESH), text;
        /// the longest accepted lifetime of a JWT
        max_lifetime: Option<Text> = code(defaults::BEARER_LIFETIME_MAX), text;
        /// the size limit of a JWT in bytes, at most `61440`
        max_bytes: Option<Text> = code(defaults::BEARER_BYTES_MAX), number;
    }

    /// `proxy_protocol` of a listener.
    "proxy_protocol" RawProxyProtocol, shown as ShownProxyProtocol {
        /// callers come through a proxy, whose PROXY header (version 1 or 2) is required; not with `quic`
        accept: Option<Text> = "`false`", flag;
        /// the service receives a PROXY header, [version 2](interop.md#proxy-protocol)
        send: Option<Text> = "`false`", flag;
    }

    /// `limits`, of the file, a listener or a peer. A peer takes only the timeouts from the top level.
    "limits" RawLimits, shown as ShownLimits {
        /// connections of a listener at once; in a peer's own `limits`, the clients of its local port
        connections: Option<Text> = code(defaults::LISTENER_CONNECTIONS_MAX), number;
        /// streams of one connection at once, on an `h2` or `quic` listener; a peer opens more connections as needed
        streams: Option<Text> = code(defaults::LISTENER_STREAMS_MAX), number;
        /// handshakes of a listener at once; in a peer's own `limits`, those of the peer. Further clients wait
        handshakes: Option<Text> = format!("`{}`; a peer: `{}`", defaults::LISTENER_HANDSHAKES_MAX, defaults::DIALS_AT_ONCE), number;
        /// closes a connection after this time without a byte in either direction
        idle_timeout: Option<Text> = "`off`", text;
        /// closes an idle connection after this time, once one side has closed its direction
        half_closed_timeout: Option<Text> = code(defaults::HALF_CLOSED_TIMEOUT), text;
        /// time that connections have to finish when the node stops, or the listener or peer is removed
        drain_timeout: Option<Text> = code(defaults::DRAIN), text;
    }

    /// An item of `peers`.
    "peer" RawPeer, shown as ShownPeer {
        /// name in logs and metrics
        name: Option<Text> = "the service, or `TRANSPORT-PORT`; made unique", text;
        /// the service to call; any member of it is accepted
        service: Option<Text> = "none", text;
        /// the peer's identity: a SPIFFE ID, an agent's id of 64 hexadecimal digits (`agent:` before them is
        /// optional), or `by-name` for a server that is not Certus
        id: Option<Text> = "required without `service`", text;
        /// the transport of the other node's listener; `postgres` for a server of PostgreSQL
        transport: Option<Text> = "with `service` that of each replica, else required", || one_of(&TRANSPORTS);
        /// HOST:PORT of that listener, or a list with that of each replica; a name may have several addresses
        address: Option<Tree> = "with `service` from the managers, else required", || one_or_more(&text());
        /// which replica gets a connection: `first` that works, or the one with the `least-connections`
        balance: Option<Text> = "with `service` least-connections, else first", || one_of(&BALANCES);
        /// local HOST:PORT or `unix:/path`, whose plaintext connections are forwarded to the peer; PORT alone means
        /// `127.0.0.1`. Without it the node only keeps a connection open
        listen: Option<Text> = "none", number;
        /// owner of the Unix socket, by name or number
        owner: Option<Text> = "the node's user", number;
        /// group of the Unix socket, by name or number
        group: Option<Text> = "that of a new file in its directory", number;
        /// mode of the Unix socket: `0600`, `0660` or `0666`
        mode: Option<Text> = "`0600`; with `group`, `0660`", number;
        /// the ALPN protocol that the local clients speak, such as `h2` for a gRPC server; `tcp` only
        alpn: Option<Tree> = "none", || one_or_more(&text());
        /// no TLS from this node, because a proxy on the way starts it
        plaintext: Option<Text> = "`false`", flag;
        /// TLS settings of this peer, which override the top-level ones; a SPIFFE ID and `by-name` need `strict: true`
        tls: Option<RawTls> = "the top-level value", || section("tls");
        /// end-to-end sessions inside TLS: `auto` or `never`
        e2e: Option<Text> = "`auto`", || one_of(&E2E);
        /// whether an intermediary, such as a reverse proxy, terminates TLS; the listener behind it needs
        /// `plaintext: true`
        intermediary: Option<Text> = "`false`", flag;
        /// the name that the certificate must be valid for, also sent as SNI
        server_name: Option<Text> = "the host of `address`", text;
        /// HTTP proxy for CONNECT, `http://[USER:SECRET@]HOST:PORT`; `ws` only
        http_proxy: Option<Hidden> = "none", text;
        /// URL path of the WebSocket; `ws` only
        path: Option<Text> = code(WS_PATH), text;
        /// file with the bearer token to send to the peer; something else keeps it current. Not over `tcp`
        bearer_file: Option<Text> = "none", text;
        /// limits of this peer, which override the top-level ones
        limits: Option<RawLimits> = "the top-level value", || section("peer_limits");
    }
}
