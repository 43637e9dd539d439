//! Signs certificates with a CA that another tool may have created.
//!
//! rcgen reads only PKCS #8 keys, and drops repeated attributes of an issuer's name, such as `DC=com,DC=corp`. So the
//! key is loaded with rustls, and the issuer's name is copied byte for byte into the certificate that rcgen builds.

use base64::Engine as _;
use rcgen::{CertificateParams, DnType, Issuer, KeyIdMethod, PublicKeyData, SignatureAlgorithm, SigningKey};
use rustls::SignatureScheme;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use super::authority::CertError;

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;

/// A CA's certificate and private key.
pub(super) struct Signer {
    pub certificate: CertificateDer<'static>,
    /// The CA's name in DER.
    subject: Vec<u8>,
    key_id: Option<Vec<u8>>,
    public_key: Vec<u8>,
    key: Box<dyn rustls::sign::Signer>,
    algorithm: &'static SignatureAlgorithm,
}

impl Signer {
    /// Loads a key and its certificate. During a CA rotation, `certificates` also holds the other CA.
    pub(super) fn from_pem(certificates: &str, key: &str) -> Result<Self, CertError> {
        let first = CertificateDer::from_pem_slice(certificates.as_bytes());
        first.map_err(|error| CertError::NoCertificate(Some(error)))?;
        if key.contains("ENCRYPTED") {
            return Err(CertError::EncryptedKey);
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(CertError::NoKey)?;
        let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| CertError::UnsupportedKey)?;
        let algorithms = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ];
        let usable = algorithms.into_iter().find_map(|(scheme, it)| Some((key.choose_scheme(&[scheme])?, it)));
        let ((signer, algorithm), own) = usable.zip(key.public_key()).ok_or(CertError::UnsupportedKey)?;
        for certificate in CertificateDer::pem_slice_iter(certificates.as_bytes()) {
            let certificate = certificate.map_err(|error| CertError::NoCertificate(Some(error)))?;
            let (_, parsed) = X509Certificate::from_der(&certificate).map_err(|_| CertError::NoCertificate(None))?;
            if parsed.public_key().raw != &*own {
                continue;
            }
            // A version 1 certificate has no extensions, so it cannot be marked as a CA.
            if !parsed.is_ca() && !parsed.extensions().is_empty() {
                return Err(CertError::NotACa);
            }
            let key_id = parsed.extensions().iter().find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
                _ => None,
            });
            let subject = parsed.subject().as_raw().to_vec();
            let public_key = parsed.public_key().subject_public_key.data.to_vec();
            return Ok(Self { certificate: certificate.clone(), subject, key_id, public_key, key: signer, algorithm });
        }
        Err(CertError::KeyMismatch)
    }

    /// Signs a certificate for `key`, and returns it in PEM.
    pub(super) fn issue(
        &self,
        mut params: CertificateParams,
        key: &impl rcgen::PublicKeyData,
    ) -> Result<String, rcgen::Error> {
        let mut placeholder = CertificateParams::default();
        placeholder.distinguished_name.push(DnType::CommonName, "placeholder for the name of the CA");
        placeholder.key_identifier_method = KeyIdMethod::PreSpecified(self.key_id.clone().unwrap_or_default());
        params.use_authority_key_identifier_extension = self.key_id.is_some();
        let draft = params.signed_by(key, &Issuer::new(placeholder, self))?;
        let (body, algorithm) = self.with_issuer(draft.der()).ok_or(rcgen::Error::CouldNotParseCertificate)?;
        // The first byte of a bit string is its number of unused bits.
        let signature = der(BIT_STRING, &[&[0], &self.sign(&body)?]);
        let text = base64::engine::general_purpose::STANDARD.encode(der(SEQUENCE, &[&body, algorithm, &signature]));
        let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
        Ok(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")))
    }

    /// Returns the signed part of `draft` with this CA as its issuer, together with the signature algorithm (RFC 5280,
    /// 4.1).
    fn with_issuer<'a>(&self, draft: &'a [u8]) -> Option<(Vec<u8>, &'a [u8])> {
        let (_, certificate) = Any::from_der(draft).ok()?;
        let (_, body) = Any::from_der(certificate.data).ok()?;
        let (mut fields, mut rest) = (Vec::new(), body.data);
        while !rest.is_empty() {
            let (after, _) = Any::from_der(rest).ok()?;
            fields.push(&rest[..rest.len() - after.len()]);
            rest = after;
        }
        let [version, serial, algorithm, _issuer, others @ ..] = fields.as_slice() else { return None };
        Some((der(SEQUENCE, &[version, serial, algorithm, &self.subject, &others.concat()]), *algorithm))
    }
}

/// Encodes a DER value whose content is the concatenation of `parts`.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let mut encoded = vec![tag];
    match u8::try_from(content.len()) {
        Ok(short) if short < 0x80 => encoded.push(short),
        _ => encoded.extend([0x80 | length.len() as u8].into_iter().chain(length)),
    }
    encoded.extend(content);
    encoded
}

impl PublicKeyData for Signer {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl SigningKey for Signer {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.key.sign(message).map_err(|_| rcgen::Error::RingUnspecified)
    }
}
