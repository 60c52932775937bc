// One verb of ssh2-sftp-client: reads {verb, login, fingerprint, ...} as JSON from standard input, prints what came of it.
'use strict'
const crypto = require('crypto')
const fs = require('fs')
const Client = require('ssh2-sftp-client')

const verbs = {
  put: (sftp, { local, remote }) => sftp.put(local, remote),
  get: (sftp, { local, remote }) => sftp.fastGet(remote, local),
  put_tree: (sftp, { local, remote }) => sftp.uploadDir(local, remote, { useFastput: true }),
  get_tree: (sftp, { local, remote }) => sftp.downloadDir(remote, local),
  names: async (sftp, { remote }) => (await sftp.list(remote)).map(entry => entry.name),
  make: (sftp, { remote }) => sftp.mkdir(remote),
  rename: (sftp, { remote, to }) => sftp.rename(remote, to),
  remove: (sftp, { remote }) => sftp.delete(remote),
  unmake: (sftp, { remote }) => sftp.rmdir(remote),
  go_on_putting: async (sftp, { local, remote }) =>
    sftp.append(fs.readFileSync(local).subarray((await sftp.stat(remote)).size), remote),
  go_on_getting: (sftp, { local, remote }) =>
    sftp.get(remote, fs.createWriteStream(local, { flags: 'a' }), { readStreamOptions: { start: fs.statSync(local).size } })
}

async function main () {
  const asked = JSON.parse(fs.readFileSync(0))
  const isOurs = key => crypto.createHash('sha256').update(key).digest('base64') === asked.fingerprint
  const sftp = new Client()
  await sftp.connect({ ...asked.login, hostVerifier: isOurs })
  try {
    const answer = await verbs[asked.verb](sftp, asked)
    console.log(JSON.stringify(Array.isArray(answer) ? answer : null))
  } finally {
    await sftp.end()
  }
}

main().catch(error => { console.error(error); process.exitCode = 1 })
