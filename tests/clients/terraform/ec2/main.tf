# A service on the EC2 launch type, with the resources that published stacks put around it. Stage 2 changes the template and the load.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.0" }
  }
}

provider "aws" {
  skip_metadata_api_check = true
  # The Go SDK sometimes closes its own connection during a response, and relies on a retry (aws-sdk-go-v2 issue 2737).
  max_retries = 3
  default_tags {
    tags = { Stack = "shop" }
  }
}

variable "stage" {
  type = number
}

data "aws_availability_zones" "all" {}

data "aws_ami" "ecs" {
  most_recent = true
  owners      = ["amazon"]
  filter {
    name   = "name"
    values = ["amzn2-ami-ecs-hvm-*-x86_64-ebs"]
  }
}

data "aws_iam_policy_document" "ec2" {
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = ["ec2.amazonaws.com"]
    }
  }
}

resource "aws_vpc" "main" {
  for_each   = { shop = "10.1.0.0/16", office = "10.2.0.0/16" }
  cidr_block = each.value
}

resource "aws_vpc_dhcp_options" "main" {
  domain_name         = "shop.internal"
  domain_name_servers = ["AmazonProvidedDNS"]
}

resource "aws_vpc_dhcp_options_association" "main" {
  vpc_id          = aws_vpc.main["shop"].id
  dhcp_options_id = aws_vpc_dhcp_options.main.id
}

resource "aws_vpc_peering_connection" "office" {
  vpc_id      = aws_vpc.main["shop"].id
  peer_vpc_id = aws_vpc.main["office"].id
  auto_accept = true
}

resource "aws_route" "office" {
  route_table_id            = aws_vpc.main["shop"].main_route_table_id
  destination_cidr_block    = "10.2.0.0/16"
  vpc_peering_connection_id = aws_vpc_peering_connection.office.id
}

resource "aws_subnet" "main" {
  vpc_id            = aws_vpc.main["shop"].id
  cidr_block        = "10.1.0.0/24"
  availability_zone = data.aws_availability_zones.all.names[0]
}

resource "aws_security_group" "machines" {
  vpc_id = aws_vpc.main["shop"].id
}

resource "aws_iam_service_linked_role" "scaling" {
  aws_service_name = "autoscaling.amazonaws.com"
  custom_suffix    = "shop"
}

resource "aws_iam_role" "machines" {
  assume_role_policy = data.aws_iam_policy_document.ec2.json
}

resource "aws_iam_role_policy_attachment" "machines" {
  for_each   = toset(["service-role/AmazonEC2ContainerServiceforEC2Role", "AmazonRDSReadOnlyAccess"])
  role       = aws_iam_role.machines.name
  policy_arn = "arn:aws:iam::aws:policy/${each.key}"
}

resource "aws_iam_instance_profile" "machines" {
  role = aws_iam_role.machines.name
}

resource "aws_kms_key" "disks" {}

resource "aws_kms_grant" "disks" {
  key_id            = aws_kms_key.disks.key_id
  grantee_principal = aws_iam_service_linked_role.scaling.arn
  operations        = ["Encrypt", "Decrypt"]
}

resource "aws_cloudwatch_log_resource_policy" "events" {
  policy_name     = "events"
  policy_document = jsonencode({ Version = "2012-10-17", Statement = [{ Effect = "Allow", Action = "logs:PutLogEvents", Resource = "*", Principal = { Service = "events.amazonaws.com" } }] })
}

resource "aws_key_pair" "operator" {
  key_name   = "operator"
  public_key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA operator"
}

resource "aws_ecs_cluster" "main" {
  name = "shop"
}

resource "aws_launch_template" "machines" {
  name_prefix            = "shop-"
  image_id               = data.aws_ami.ecs.id
  instance_type          = var.stage == 1 ? "t3.small" : "t3.medium"
  key_name               = aws_key_pair.operator.key_name
  vpc_security_group_ids = [aws_security_group.machines.id]
  update_default_version = true
  user_data              = base64encode("#!/bin/bash\necho ECS_CLUSTER=${aws_ecs_cluster.main.name} >> /etc/ecs/ecs.config\ntouch /run/user-data-ran\n")
  iam_instance_profile {
    arn = aws_iam_instance_profile.machines.arn
  }
  metadata_options {
    http_tokens = "required"
  }
  block_device_mappings {
    device_name = "/dev/xvda"
    ebs {
      volume_size = 30
      encrypted   = true
    }
  }
  tag_specifications {
    resource_type = "instance"
    tags          = { Name = "shop" }
  }
}

resource "aws_autoscaling_group" "machines" {
  name_prefix           = "shop-"
  min_size              = 1
  max_size              = 3
  vpc_zone_identifier   = [aws_subnet.main.id]
  protect_from_scale_in = true
  enabled_metrics       = ["GroupDesiredCapacity"]
  suspended_processes   = ["AZRebalance"]
  launch_template {
    id      = aws_launch_template.machines.id
    version = aws_launch_template.machines.latest_version
  }
  tag {
    key                 = "AmazonECSManaged"
    value               = var.stage
    propagate_at_launch = true
  }
}

resource "aws_ecs_capacity_provider" "machines" {
  name = "machines"
  auto_scaling_group_provider {
    auto_scaling_group_arn         = aws_autoscaling_group.machines.arn
    managed_termination_protection = "ENABLED"
    managed_scaling {
      status                 = "ENABLED"
      target_capacity        = 100
      instance_warmup_period = 1
    }
  }
}

resource "aws_ecs_cluster_capacity_providers" "main" {
  cluster_name       = aws_ecs_cluster.main.name
  capacity_providers = [aws_ecs_capacity_provider.machines.name]
}

resource "aws_ecs_task_definition" "web" {
  family                = "web"
  container_definitions = jsonencode([{ name = "web", image = "web", memory = 600, essential = true, command = ["sleep", "3600"] }])
}

resource "aws_ecs_service" "web" {
  name                  = "web"
  cluster               = aws_ecs_cluster_capacity_providers.main.id
  task_definition       = aws_ecs_task_definition.web.arn
  desired_count         = var.stage
  wait_for_steady_state = true
  capacity_provider_strategy {
    capacity_provider = aws_ecs_capacity_provider.machines.name
    weight            = 1
  }
}

# An older group without a scaling provider. It is only a record.
resource "aws_launch_configuration" "legacy" {
  name_prefix   = "legacy-"
  image_id      = "ami-0123456789abcdef0"
  instance_type = "t2.micro"
  user_data     = "#!/bin/bash\necho ECS_CLUSTER=shop >> /etc/ecs/ecs.config"
  root_block_device {
    volume_size = 30
  }
}

resource "aws_autoscaling_group" "legacy" {
  name                 = "legacy"
  min_size             = 0
  max_size             = 2
  launch_configuration = aws_launch_configuration.legacy.name
  vpc_zone_identifier  = [aws_subnet.main.id]
}

resource "aws_autoscaling_policy" "legacy" {
  name                   = "up"
  autoscaling_group_name = aws_autoscaling_group.legacy.name
  adjustment_type        = "ChangeInCapacity"
  scaling_adjustment     = 1
}

resource "aws_autoscaling_lifecycle_hook" "legacy" {
  name                   = "drain"
  autoscaling_group_name = aws_autoscaling_group.legacy.name
  lifecycle_transition   = "autoscaling:EC2_INSTANCE_TERMINATING"
}

resource "aws_autoscaling_schedule" "legacy" {
  scheduled_action_name  = "night"
  autoscaling_group_name = aws_autoscaling_group.legacy.name
  recurrence             = "0 22 * * *"
  desired_capacity       = 0
}

resource "aws_cloudwatch_metric_alarm" "latency" {
  alarm_name          = "latency"
  comparison_operator = "GreaterThanThreshold"
  evaluation_periods  = 1
  threshold           = 500
  alarm_actions       = [aws_autoscaling_policy.legacy.arn]
  metric_query {
    id          = "ms"
    expression  = "FILL(p95, 0) * 1000"
    return_data = true
  }
  metric_query {
    id = "p95"
    metric {
      namespace   = "AWS/ApplicationELB"
      metric_name = "TargetResponseTime"
      period      = 60
      stat        = "p95"
    }
  }
}
