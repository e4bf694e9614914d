//! The manual's rows for rules outside the tables. Each checked one has a change that breaks it.

use super::specimen::*;

fn permitted(subtree: &[Der]) -> Der {
    seq(&[tlv(0xa0, &seq(subtree))])
}

/// Rules of path validation.
pub(super) const REFUSED: &[(&str, Change)] = &[
    ("RFC 5280 4.1.2.1 | all | version | version 3", |c| c.leaf.version = tlv(0xa0, &[2, 1, 1])),
    ("RFC 5280 4.2 | all | extensions | each extension once", |c| {
        c.leaf.extensions.extend([(OTHER, false, seq(&[])), (OTHER, false, seq(&[]))])
    }),
    ("RFC 5280 4.2 | all | extensions | no critical one that Certus does not process", |c| {
        c.leaf.set_critical(OTHER, seq(&[]))
    }),
    (
        "RFC 5280 4.2 | all | extensions | the ASN.1 type of key identifiers, usages, alternative names, basic and name constraints",
        |c| c.leaf.set(SAN, tlv(5, &[])),
    ),
    ("RFC 5280 4.2.1.1 | all | authority key identifier | not critical", |c| c.leaf.flip(AKI)),
    ("RFC 5280 4.2.1.2 | all | subject key identifier | not critical", |c| c.ca.flip(SKI)),
    ("RFC 5280 4.2.1.3 | CA | key usage | if present, keyCertSign to sign a certificate", |c| {
        c.ca.set(USAGE, usage(0x02))
    }),
    ("RFC 5280 4.2.1.3 | CA | key usage | if present, cRLSign to sign a list", |c| {
        c.ca.set(USAGE, usage(0x04))
    }),
    ("RFC 5280 4.2.1.3 | subscriber | key usage | no keyCertSign", |c| c.leaf.set(USAGE, usage(0x84))),
    ("RFC 5280 4.2.1.4 | all | certificate policies | if critical, only qualifiers that Certus knows", |c| {
        c.leaf.set_critical(POLICIES, seq(&[seq(&[oid(OTHER), seq(&[purposes(&[OTHER])])])]))
    }),
    (
        "RFC 5280 4.2.1.5 | subordinate | policy mappings | none with anyPolicy above another certificate",
        |c| c.ca.set(MAPPINGS, seq(&[purposes(&[ANY_POLICY, OTHER])])),
    ),
    ("RFC 5280 4.2.1.7 | all | issuer's alternative names | not critical", |c| {
        c.leaf.set_critical(IAN, seq(&[uri(URL)]))
    }),
    ("RFC 5280 4.2.1.8 | all | subject directory attributes | not critical", |c| {
        c.leaf.set_critical(ATTRIBUTES, seq(&[]))
    }),
    ("RFC 5280 4.2.1.9 | CA | basic constraints | present, with CA:true", |c| c.ca.remove(BASIC)),
    ("RFC 5280 4.2.1.10 | subscriber | name constraints | none", |c| {
        c.leaf.set(CONSTRAINTS, permitted(&[dns("example.com")]))
    }),
    ("RFC 5280 4.2.1.10 | CA | name constraints | one subtree at least", |c| c.ca.set(CONSTRAINTS, seq(&[]))),
    ("RFC 5280 4.2.1.10 | CA | name constraints | no minimum and no maximum", |c| {
        c.ca.set(CONSTRAINTS, permitted(&[dns("example.com"), tlv(0x81, &[1])]))
    }),
    ("RFC 5280 4.2.1.10 | all | names | within the name constraints of all CAs above", |c| {
        c.root.set(CONSTRAINTS, permitted(&[dns("example.org")]))
    }),
    (
        "RFC 5280 4.2.1.11 | subordinate | policy constraints | one constraint at least above another certificate",
        |c| c.ca.set_critical(POLICY_CONSTRAINTS, seq(&[])),
    ),
    ("RFC 5280 4.2.1.11, 4.2.1.14 | all | certificate policies | a valid policy if a CA requires one", |c| {
        c.ca.set_critical(POLICY_CONSTRAINTS, seq(&[tlv(0x80, &[0])]))
    }),
    ("RFC 5280 4.2.1.12 | all | extended key usage | one purpose at least", |c| {
        c.leaf.set(EKU, purposes(&[]))
    }),
    ("RFC 5280 4.2.1.15 | all | freshest CRL | not critical", |c| {
        c.leaf.set_critical(FRESHEST, seq(&[point(URL, &[])]))
    }),
    ("RFC 5280 4.2.2.1 | all | authority information access | not critical", |c| {
        c.leaf.set_critical(AIA, seq(&[access(OCSP, URL)]))
    }),
    ("RFC 5280 4.2.2.2 | all | subject information access | not critical", |c| {
        c.leaf.set_critical(SIA, seq(&[access(OTHER, URL)]))
    }),
    ("RFC 5280 5.2 | list | extensions | no critical one that Certus does not process", |c| {
        c.list.set_critical(OTHER, seq(&[]))
    }),
    ("RFC 5280 5.2.1 | list | authority key identifier | the key identifier of the CA", |c| {
        c.list.set(AKI, seq(&[tlv(0x80, &[9])]))
    }),
    ("RFC 5280 5.2.3 | list | CRL number | present", |c| c.list.remove(NUMBER)),
    ("RFC 5280 5.2.6 | list | freshest CRL | not critical", |c| {
        c.list.set_critical(FRESHEST, seq(&[point(URL, &[])]))
    }),
    ("RFC 5280 5.2.7 | list | authority information access | not critical", |c| {
        c.list.set_critical(AIA, seq(&[access(CA_ISSUERS, URL)]))
    }),
    ("RFC 5280 5.2.4 | list | delta CRL indicator | none: Certus does not process delta lists", |c| {
        c.list.set(DELTA, tlv(2, &[4]))
    }),
    (
        "Baseline Requirements 7.1.2.9 | all | precertificate poison | none: a precertificate is not a certificate",
        |c| c.leaf.set_critical("1.3.6.1.4.1.11129.2.4.3", tlv(5, &[])),
    ),
    (
        "RFC 5280 5.2.5 | list | issuing distribution point | one that covers the certificate, for all reasons",
        |c| c.list.set(IDP, point(URL, &[])),
    ),
];

/// Rules of `conformance`.
pub(super) const REMARKED: &[(&str, Change)] = &[
    ("RFC 5280 4.1.2.2 | all | serial number | not negative, and not zero in an end certificate", |c| {
        c.leaf.serial = vec![0x80]
    }),
    ("RFC 5280 4.1.2.4, 4.1.2.6 | CA | subject | not empty", |c| c.ca.subject = ""),
    ("RFC 5280 4.2.1.1 | CA | authority key identifier | if present, with a key identifier", |c| {
        c.root.set(AKI, seq(&[]))
    }),
    (
        "RFC 5280 4.2.1.1, 4.2.1.2 | all | authority key identifier | the subject key identifier of the issuer",
        |c| c.leaf.set(AKI, seq(&[tlv(0x80, &[9])])),
    ),
    ("RFC 5280 4.2.1.6 | all | alternative names | one name at least", |c| c.leaf.set(SAN, seq(&[]))),
    ("RFC 5280 4.2.1.6 | all | alternative names | present and critical if the subject is empty", |c| {
        c.leaf.subject = ""
    }),
    (
        "RFC 5280 4.2.1.9 | root | path length | no more CAs below; in a subordinate CA this is checked by default",
        |c| c.root.set_critical(BASIC, seq(&[tlv(1, &[0xff]), tlv(2, &[0])])),
    ),
    ("RFC 5280 4.2.1.11 | all | policy constraints | critical", |c| {
        c.ca.set(POLICY_CONSTRAINTS, seq(&[tlv(0x80, &[5])]))
    }),
];

/// Rules that are not checked, with the reason.
pub(super) const NOT_CHECKED: &[(&str, &str)] = &[
    ("RFC 5280 4.1.2.5, 5.1.2.4 | all | times | UTCTime before 2050", "both encodings mean the same time"),
    (
        "RFC 5280 4.1.2.6 | all | subject | attributes within their upper bounds, and e-mail addresses also as alternative names",
        "no verifier depends on them",
    ),
    (
        "RFC 5280 4.2.1.10 | CA | name constraints | no dot before a DNS name",
        "OpenSSL and Go read it as the subdomains only, and many private CAs rely on that",
    ),
    (
        "RFC 5280 5.1.2.6, 5.3 | list | entries | no empty sequence of them, and no critical reason code",
        "verifiers read both",
    ),
    (
        "RFC 5280 4.2.1.3 | root | key usage | present",
        "private roots often have none, and x509-limbo counts them as valid; the Baseline Requirements' rule covers public roots",
    ),
    (
        "RFC 5280 4.2.1.6 | all | alternative names | a fully qualified host in a URI",
        "the trust domain of a SPIFFE ID may be one label",
    ),
    ("RFC 5280 4.2.1.6 | all | alternative names | verified by the CA", "the chain does not show it"),
    (
        "RFC 5280 4.2.1.10 | CA | name constraints | critical",
        "the Baseline Requirements allow both; Certus enforces the constraints either way",
    ),
    (
        "RFC 5280 4.2.1.13, 4.2.2.1, 4.2.2.2, 5.2.7 | all | URLs | a document of the right type at each URL",
        "`cert verify` fetches nothing",
    ),
    (
        "RFC 5280 5.2.3 | list | CRL number | greater than in all earlier lists",
        "only the given lists are known",
    ),
    (
        "RFC 5280 5.2.4, 5.2.5, 5.2.6 | list | delta and partial lists | consistent scopes, base numbers and entries",
        "delta lists are refused as a whole, and a partial list counts only within its scope",
    ),
    (
        "Baseline Requirements 7.1.2 | all | serial number | random, and not sequential",
        "one number does not show it",
    ),
    (
        "Baseline Requirements 7.1.2 | all | validity | a beginning close to the time of signing",
        "the certificate does not have this time",
    ),
    (
        "Baseline Requirements 7.1.2, 7.1.4 | all | subject | order, string types and lengths of attributes",
        "these are rules of 7.1.4",
    ),
    (
        "Baseline Requirements 7.1.2.2 | subordinate | cross-certificates | the subject of an existing CA; unrestricted purposes only for affiliates",
        "the chain shows neither",
    ),
    (
        "Baseline Requirements 7.1.2.4 | subordinate | precertificate signing | its issuer's key algorithm; signs only precertificates",
        "precertificates are refused",
    ),
    (
        "Baseline Requirements 7.1.2.5 | subordinate | name constraints | DNS names, addresses and directory names in a technically constrained CA",
        "a CA that lacks them still fits 7.1.2.6",
    ),
    (
        "Baseline Requirements 7.1.2.7, 7.1.2.10 | all | subject, names, constraints | validated by the CA, and documented in its policy",
        "the chain does not show it",
    ),
    (
        "Baseline Requirements 7.1.2.7.2 | all | subject | a country that ISO 3166-1 assigns",
        "Certus has no list of countries",
    ),
    (
        "Baseline Requirements 7.1.2.7.5 | subscriber | extended validation | the other rules of the EV Guidelines",
        "they are a document of their own",
    ),
    (
        "Baseline Requirements 7.1.2.7.12 | subscriber | alternative names | a delegated top-level domain; no wildcard for a public suffix",
        "Certus has neither list",
    ),
    (
        "Baseline Requirements 7.1.2.11.3 | all | signed certificate timestamps | made for this certificate",
        "Certus has no keys of logs",
    ),
    (
        "Baseline Requirements 7.1.2.11.4 | all | subject key identifier | unique among the CA's keys",
        "the other certificates are not known",
    ),
    (
        "Baseline Requirements 7.1.2.11.5 | all | other extensions | meaningful on the Internet, and not misleading",
        "this needs a person's judgement",
    ),
];
