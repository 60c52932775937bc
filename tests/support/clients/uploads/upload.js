// Uploads with basic-ftp. ../uploaders.py describes the environment.
const { Client } = require("basic-ftp");
const { HOST, PORT, NAME, PASSWORD, LOCAL, REMOTE, RESUME, SSL_CERT_FILE } = process.env;

async function upload() {
  const client = new Client();
  client.ftp.verbose = true;
  const secureOptions = { ca: require("fs").readFileSync(SSL_CERT_FILE) };
  await client.access({ host: HOST, port: Number(PORT), user: NAME, password: PASSWORD, secure: true, secureOptions });
  const localStart = RESUME ? await client.size(REMOTE).catch(() => 0) : 0;
  await (localStart ? client.appendFrom(LOCAL, REMOTE, { localStart }) : client.uploadFrom(LOCAL, REMOTE));
  client.close();
}

upload();
