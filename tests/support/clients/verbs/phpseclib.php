<?php
// Verbs of phpseclib 2 or 3 (LIBRARY), one a line with its arguments behind tabs; the login comes from the environment.
$library = getenv('LIBRARY');
require "$library/autoload.php";

function proof(string $library)
{
    if (getenv('PASSWORD') !== false) {
        return getenv('PASSWORD');
    }
    $text = file_get_contents(getenv('KEY'));
    if ($library === 'phpseclib3') {
        return phpseclib3\Crypt\PublicKeyLoader::load($text);
    }
    $key = new phpseclib\Crypt\RSA();
    $key->loadKey($text) || exit('the key cannot be read');
    return $key;
}

$class = "$library\\Net\\SFTP";
$sftp = new $class(getenv('HOST'), (int) getenv('PORT'));
$host_key = explode(' ', $sftp->getServerPublicHostKey() ?: '')[1] ?? ''; // before it stands how it signed
if (!$host_key || strpos(file_get_contents(getenv('KNOWN_HOSTS')), $host_key) === false) {
    fwrite(STDERR, 'the host key is not the one that is known: ' . implode("\n", $sftp->getErrors()));
    exit(1);
}
if (!$sftp->login(getenv('NAME'), proof($library))) {
    fwrite(STDERR, 'no login: ' . implode("\n", $sftp->getErrors()));
    exit(1);
}
while (($line = fgets(STDIN)) !== false) {
    [$verb, $one, $two] = array_pad(explode("\t", rtrim($line, "\n")), 3, '');
    $done = match ($verb) {
        'put' => $sftp->put($two, $one, $class::SOURCE_LOCAL_FILE),
        'get' => $sftp->get($one, $two),
        'names' => $sftp->nlist($one),
        'make' => $sftp->mkdir($one),
        'rename' => $sftp->rename($one, $two),
        'remove' => $sftp->delete($one, false),
        'unmake' => $sftp->rmdir($one),
    };
    if ($done === false) {
        fwrite(STDERR, "$verb: " . $sftp->getLastSFTPError());
        exit(1);
    }
    echo is_array($done) ? implode("\n", $done) . "\n" : '';
}
