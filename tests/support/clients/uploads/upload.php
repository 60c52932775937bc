<?php
// Uploads with PHP's ftp extension or its stream wrappers. ../uploaders.py describes the environment.
[$url, $name, $password, $local] = array_map('getenv', ['URL', 'NAME', 'PASSWORD', 'LOCAL']);
if (str_starts_with($url, 'https')) {
    $headers = ['Authorization: Basic ' . base64_encode("$name:$password"), 'Content-Type: application/octet-stream'];
    $request = ['method' => 'PUT', 'header' => $headers, 'content' => file_get_contents($local)];
    exit(file_get_contents($url, false, stream_context_create(['http' => $request])) === false ? 1 : 0);
}
$ftp = ftp_ssl_connect(getenv('HOST'), (int) getenv('PORT'));
$isStored = $ftp && ftp_login($ftp, $name, $password) && ftp_pasv($ftp, true)
    && ftp_put($ftp, getenv('REMOTE'), $local, FTP_BINARY, getenv('RESUME') ? FTP_AUTORESUME : 0);
exit($isStored ? 0 : 1);
