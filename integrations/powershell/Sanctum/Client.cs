// SPDX-License-Identifier: MIT OR Apache-2.0
//
// The HTTPS client. It is compiled code because the certificate callback runs on threads that cannot run a script block.
// Windows PowerShell 5.1 compiles this file as C# 5 for the .NET Framework.

using System;
using System.IO;
using System.Net;
using System.Net.Security;
using System.Security;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using System.Text;
using System.Text.RegularExpressions;

// Newer .NET versions mark HttpWebRequest as obsolete. HttpClient has no certificate callback in the .NET Framework 4.7.
#pragma warning disable

namespace Sanctum
{
    public sealed class Response
    {
        // HTTP status, or 0 if no complete response arrived. Text is then the reason.
        public int Status;
        public string Text;
        // Why the server's certificate was refused. No request was sent in that case.
        public string CertificateError;
    }

    public sealed class Client
    {
        private const int RequestMilliseconds = 120000;
        private readonly SecureString token;
        private readonly string[] fingerprints;
        // Keeps the requests off connections that another client has verified by other rules.
        private readonly string connectionGroup = Guid.NewGuid().ToString();

        // Without fingerprints, the system must trust the server's certificate.
        public Client(SecureString token, string[] fingerprints)
        {
            this.token = token.Copy();
            this.fingerprints = fingerprints;
            // Windows PowerShell can start with only SSL 3 and TLS 1.0. The value 0 means that the system chooses.
            if (ServicePointManager.SecurityProtocol != 0)
            {
                ServicePointManager.SecurityProtocol |= SecurityProtocolType.Tls12;
            }
        }

        public Response Send(string method, Uri uri, string json)
        {
            Response result = new Response();
            string bearer = new NetworkCredential("", token).Password.Trim();
            if (!Regex.IsMatch(bearer, "^[!-~]+$"))
            {
                result.Text = "the API token is empty or has invalid characters";
                return result;
            }
            HttpWebRequest request = (HttpWebRequest)WebRequest.Create(uri);
            request.Method = method;
            request.Headers["Authorization"] = "Bearer " + bearer;
            request.AllowAutoRedirect = false;
            request.KeepAlive = false;
            request.ConnectionGroupName = connectionGroup;
            request.Timeout = request.ReadWriteTimeout = RequestMilliseconds;
            request.ServerCertificateValidationCallback = (sender, certificate, chain, errors) =>
            {
                result.CertificateError = Check(certificate, errors);
                return result.CertificateError == null;
            };
            try
            {
                if (!string.IsNullOrEmpty(json))
                {
                    byte[] body = Encoding.UTF8.GetBytes(json);
                    request.ContentType = "application/json";
                    request.ContentLength = body.Length;
                    using (Stream stream = request.GetRequestStream())
                    {
                        stream.Write(body, 0, body.Length);
                    }
                }
                else if (method == "POST")
                {
                    request.ContentLength = 0;
                }
                using (HttpWebResponse response = Receive(request))
                using (StreamReader reader = new StreamReader(response.GetResponseStream(), Encoding.UTF8))
                {
                    result.Text = reader.ReadToEnd();
                    result.Status = (int)response.StatusCode;
                }
            }
            catch (Exception error)
            {
                result.Text = error.GetBaseException().Message.TrimEnd('.');
            }
            return result;
        }

        // Returns the response whatever its status.
        private static HttpWebResponse Receive(HttpWebRequest request)
        {
            try
            {
                return (HttpWebResponse)request.GetResponse();
            }
            catch (WebException error)
            {
                if (error.Response == null)
                {
                    throw;
                }
                return (HttpWebResponse)error.Response;
            }
        }

        // Returns why the certificate is refused, or null.
        private string Check(X509Certificate certificate, SslPolicyErrors errors)
        {
            if (fingerprints.Length == 0)
            {
                return errors == SslPolicyErrors.None ? null : "this computer does not trust its certificate (" + errors + ")";
            }
            string found = Fingerprint(certificate);
            return Array.IndexOf(fingerprints, found) >= 0 ? null : "its key has another fingerprint, " + found;
        }

        // SHA-256 of the SubjectPublicKeyInfo (RFC 5280, 4.1), which the .NET Framework cannot export.
        private static string Fingerprint(X509Certificate certificate)
        {
            byte[] der = certificate.GetRawCertData();
            int start = 0;
            ReadHeader(der, ref start); // Certificate
            ReadHeader(der, ref start); // TBSCertificate
            // Skip the optional version, the serial number, signature algorithm, issuer, validity and subject.
            for (int fields = der[start] == 0xA0 ? 6 : 5; fields > 0; fields--)
            {
                int length = ReadHeader(der, ref start);
                start += length;
            }
            int content = start;
            int size = ReadHeader(der, ref content) + content - start;
            // The hashed bytes must hold the key that TLS has authenticated.
            if (!Hex(der, start, size).EndsWith(certificate.GetPublicKeyString(), StringComparison.OrdinalIgnoreCase))
            {
                throw new CryptographicException("the server's certificate is malformed");
            }
            using (SHA256 sha = SHA256.Create())
            {
                return Hex(sha.ComputeHash(der, start, size), 0, 32);
            }
        }

        // Moves the offset past the tag and length of a DER value, and returns the length.
        private static int ReadHeader(byte[] der, ref int offset)
        {
            int first = der[offset + 1];
            offset += 2;
            if (first < 0x80)
            {
                return first;
            }
            int length = 0;
            for (int count = first - 0x80; count > 0; count--)
            {
                length = checked(length * 256 + der[offset++]);
            }
            return length;
        }

        private static string Hex(byte[] bytes, int start, int count)
        {
            return BitConverter.ToString(bytes, start, count).Replace("-", "").ToLowerInvariant();
        }
    }
}
