// Uploads with Mono's FtpWebRequest or WebClient. ../uploaders.py describes the environment.
using System;
using System.IO;
using System.Net;
using System.Security.Cryptography.X509Certificates;

class Upload {
    static string Env(string name) => Environment.GetEnvironmentVariable(name);

    static NetworkCredential Login => new NetworkCredential(Env("NAME"), Env("PASSWORD"));

    static FtpWebRequest Request(string method) {
        var request = (FtpWebRequest)WebRequest.Create(Env("URL"));
        request.Method = method;
        request.EnableSsl = true;
        request.Credentials = Login;
        return request;
    }

    static long StoredBytes() {
        try {
            using (var response = Request("SIZE").GetResponse()) return response.ContentLength;
        } catch (WebException) {
            return 0;
        }
    }

    static void Main() {
        // Mono ignores SSL_CERT_FILE.
        var expected = new X509Certificate2(Env("SERVER_CERTIFICATE")).GetCertHashString();
        ServicePointManager.ServerCertificateValidationCallback =
            (sender, certificate, chain, errors) => certificate.GetCertHashString() == expected;
        if (Env("URL").StartsWith("https")) {
            new WebClient { Credentials = Login }.UploadFile(Env("URL"), "PUT", Env("LOCAL"));
            return;
        }
        var file = File.OpenRead(Env("LOCAL"));
        file.Position = string.IsNullOrEmpty(Env("RESUME")) ? 0 : StoredBytes();
        var request = Request(file.Position > 0 ? "APPE" : "STOR");
        Console.WriteLine($"{request.Method} from {file.Position}");
        using (var data = request.GetRequestStream()) file.CopyTo(data);
        using (var response = (FtpWebResponse)request.GetResponse()) Console.WriteLine(response.StatusDescription);
    }
}
