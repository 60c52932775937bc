# Uploads with .NET's FtpWebRequest or with Invoke-WebRequest. ../uploaders.py describes the environment.
$ErrorActionPreference = 'Stop'
$ProgressPreference = 'SilentlyContinue'
$login = [Net.NetworkCredential]::new($env:NAME, $env:PASSWORD)

function New-Request($method) {
    $request = [Net.WebRequest]::Create($env:URL)
    $request.Method = $method
    $request.EnableSsl = $true
    $request.Credentials = $login
    $request
}

try {
    if ($env:URL.StartsWith('https')) {
        $credential = [pscredential]::new($env:NAME, $login.SecurePassword)
        (Invoke-WebRequest $env:URL -Method Put -InFile $env:LOCAL -Credential $credential).StatusCode
        exit
    }
    $file = [IO.File]::OpenRead($env:LOCAL)
    if ($env:RESUME) {
        try { $file.Position = (New-Request SIZE).GetResponse().ContentLength } catch [Net.WebException] { "$_" }
    }
    $request = New-Request ($file.Position ? 'APPE' : 'STOR')
    "$($request.Method) from $($file.Position)"
    $data = $request.GetRequestStream()
    $file.CopyTo($data)
    $data.Close()
    $request.GetResponse().StatusDescription
} catch {
    $_.Exception.ToString()
    exit 1
}
